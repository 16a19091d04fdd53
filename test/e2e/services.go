//go:build unix

package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// Services is a process with clients that verify tokens, also from their own memory.
type Services struct {
	t     testing.TB
	proc  *process.Process
	tell  io.WriteCloser
	heard *bufio.Reader
}

// servicesKey is the environment variable by which the test's binary becomes such a process. Its value is the number of clients.
const servicesKey = "KEYQUORUM_TEST_SERVICES"

// manyServices is the number of clients from which all use call streams. Of fewer, half do.
const manyServices = 1000

// StartServices starts a process with so many clients, and with credentials of its own. It ends with the test.
func (c *Cluster) StartServices(clients int) *Services {
	c.t.Helper()
	self, err := os.Executable()
	if err != nil {
		c.t.Fatal(err)
	}
	c.services++
	files := c.ca.Client(c.t, fmt.Sprint("services-", c.services), identity.Verifier)
	cmd := process.Command(self)
	cmd.Stderr, cmd.Env = os.Stderr, append(c.Environ(),
		servicesKey+"="+strconv.Itoa(clients), "KEYQUORUM_TLS_CERT="+files.Certificate, "KEYQUORUM_TLS_KEY="+files.Key)
	out, outErr := cmd.StdoutPipe()
	tell, err := cmd.StdinPipe()
	if err := errors.Join(err, outErr); err != nil {
		c.t.Fatal(err)
	}
	s := &Services{c.t, process.Launch(c.t, cmd, syscall.SIGKILL), tell, bufio.NewReader(out)}
	c.t.Cleanup(func() { s.Resume(); s.End() })
	return s
}

// Verify has each client verify the token, and returns how many accept it, and how many of these did so from their memory.
func (s *Services) Verify(token string) (accepted, remembered int) {
	s.t.Helper()
	if _, err := fmt.Sscan(s.do("verify", token), &accepted, &remembered); err != nil {
		s.t.Fatal(err)
	}
	return accepted, remembered
}

// CutOff keeps the process from reaching any node, until Heal. Answers that are under way are lost.
func (s *Services) CutOff() { s.do("cut") }

// Heal ends CutOff.
func (s *Services) Heal() { s.do("heal") }

// Pause stops the process until Resume.
func (s *Services) Pause() {
	s.t.Helper()
	s.proc.Pause()
}

// Resume continues a paused process.
func (s *Services) Resume() { s.proc.Resume() }

// End closes the clients, and waits until the process has ended.
func (s *Services) End() {
	_ = s.tell.Close()
	s.proc.Wait()
}

// do sends a line, and returns the answer.
func (s *Services) do(words ...string) string {
	s.t.Helper()
	if _, err := fmt.Fprintln(s.tell, strings.Join(words, " ")); err != nil {
		s.t.Fatal(err)
	}
	answer, err := s.heard.ReadString('\n')
	if err != nil {
		s.t.Fatal(err)
	}
	return answer
}

// network is what the clients of a process reach nodes by.
type network struct {
	http.RoundTripper
	cut *atomic.Bool
}

func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	for n.cut.Load() {
		select {
		case <-r.Context().Done():
			return nil, r.Context().Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	res, err := n.RoundTripper.RoundTrip(r)
	if err == nil && n.cut.Load() {
		_ = res.Body.Close()
		return nil, errCut
	}
	if err == nil {
		res.Body = &cutBody{res.Body, n.cut}
	}
	return res, err
}

var errCut = errors.New("the network is cut")

// cutBody loses what arrives on a stream while the network is cut.
type cutBody struct {
	io.ReadCloser
	cut *atomic.Bool
}

func (b *cutBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.cut.Load() {
		return 0, errCut
	}
	return n, err
}

func newClients(size int, cut *atomic.Bool) (clients []*client.Client, err error) {
	clients = make([]*client.Client, size)
	for i := range clients {
		cfg := client.FromEnv()
		cfg.WrapTransport = func(next http.RoundTripper) http.RoundTripper { return &network{next, cut} }
		if size >= manyServices || i%2 == 0 {
			cfg.CallStream = client.CallStreamOn
		}
		if clients[i], err = client.New(cfg); err != nil {
			return nil, err
		}
	}
	return clients, nil
}

// serve is the process. It answers each line of its input with a line.
func serve(count string) int {
	size, err := strconv.Atoi(count)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	var cut atomic.Bool
	clients, err := newClients(size, &cut)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	all := func(do func(*client.Client)) {
		var done sync.WaitGroup
		turns := make(chan struct{}, 100) // a thousand TLS handshakes at once would take all the time that each has
		for _, c := range clients {
			turns <- struct{}{}
			done.Go(func() { do(c); <-turns })
		}
		done.Wait()
	}
	defer all((*client.Client).Close)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		command, token, _ := strings.Cut(lines.Text(), " ")
		var accepted, remembered atomic.Int32
		switch command {
		case "verify":
			all(func(c *client.Client) {
				limit := 10 * time.Second
				if cut.Load() {
					limit = 100 * time.Millisecond
				}
				ctx, cancel := context.WithTimeout(context.Background(), limit)
				defer cancel()
				before := c.Stats().Hits
				if _, err := c.Verify(ctx, token); err == nil {
					accepted.Add(1)
					remembered.Add(int32(c.Stats().Hits - before))
				} else if !errors.Is(err, client.ErrInvalidToken) && !cut.Load() {
					fmt.Fprintln(os.Stderr, "a service cannot verify:", err)
				}
			})
		default:
			cut.Store(command == "cut")
		}
		fmt.Println(accepted.Load(), remembered.Load())
	}
	return 0
}
