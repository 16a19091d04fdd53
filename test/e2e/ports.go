//go:build unix

package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
)

// The ports are below the range that systems use for outgoing connections, so that no other process gets a node's port by
// chance while the node is down.
const (
	firstPort = 10_000
	portCount = 20_000
)

var ports struct {
	mu    sync.Mutex
	given map[int]bool
}

// reservations is shared by all test processes of this user. Each locks one byte for each of its ports until it ends.
var reservations = sync.OnceValues(func() (*os.File, error) {
	return os.OpenFile(fmt.Sprint("/tmp/keyquorum-test-ports-", os.Getuid()), os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW, 0o600)
})

// reserve reports whether no other test process has the port. Without the file, it cannot know of any.
func reserve(port int) bool {
	f, err := reservations()
	if err != nil {
		return true
	}
	err = syscall.FcntlFlock(f.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK, Start: int64(port), Len: 1})
	return !errors.Is(err, syscall.EAGAIN) && !errors.Is(err, syscall.EACCES)
}

// FreeAddress returns a HOST:PORT that is unused by TCP and UDP. No test that runs at the same time gets the same port.
func FreeAddress(host string) string { return net.JoinHostPort(host, freePorts(host, 1)) }

// FreeStartPort returns the first of four such ports in a row on 127.0.0.1, as "keyquorum start --port" needs.
func FreeStartPort() string { return freePorts("127.0.0.1", 4) }

func freePorts(host string, count int) string {
	ports.mu.Lock()
	defer ports.mu.Unlock()
	if ports.given == nil {
		ports.given = make(map[int]bool)
	}
	for {
		first := firstPort + rand.IntN(portCount-count+1)
		taken := 0
		for taken < count && take(host, first+taken) {
			taken++
		}
		if taken == count {
			return fmt.Sprint(first)
		}
	}
}

// take reserves a port for this process, and reports whether it was unused. The caller holds ports.mu.
func take(host string, port int) bool {
	if ports.given[port] || !reserve(port) || !free(net.JoinHostPort(host, fmt.Sprint(port))) {
		return false
	}
	ports.given[port] = true
	return true
}

func free(address string) bool {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return false
	}
	p, err := net.ListenPacket("udp", address)
	if err != nil {
		return errors.Join(err, l.Close()) == nil
	}
	return errors.Join(l.Close(), p.Close()) == nil
}
