//go:build !race

package gateway

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// socket is a TCP or Unix connection.
type socket interface {
	net.Conn
	syscall.Conn
	CloseWrite() error
}

// directSocket reads and writes without announcing the system call to Go's scheduler. The call cannot block, and
// announcing it keeps the runtime's monitor awake, which then hands the processor from thread to thread.
type directSocket struct {
	socket
	in, out direction
}

// direct returns a connection that behaves as c does, in less processor time.
func direct(c net.Conn) net.Conn {
	s, ok := c.(socket)
	if !ok {
		return c
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return c
	}
	d := &directSocket{socket: s}
	d.in = direction{name: "read", trap: syscall.SYS_READ, await: raw.Read, attempt: d.in.call}
	d.out = direction{name: "write", trap: syscall.SYS_WRITE, await: raw.Write, attempt: d.out.call}
	return d
}

// direction reads or writes. Its fields take the place of a closure, which would be allocated each time.
type direction struct {
	name string
	trap uintptr
	// await calls attempt whenever the socket is ready, until that returns true.
	await   func(func(fd uintptr) bool) error
	attempt func(fd uintptr) bool

	mu    sync.Mutex // guards the following
	data  []byte
	done  uintptr
	errno syscall.Errno
}

func (d *direction) call(fd uintptr) bool {
	for d.errno = syscall.EINTR; d.errno == syscall.EINTR; {
		d.done, _, d.errno = syscall.RawSyscall(d.trap, fd, uintptr(unsafe.Pointer(&d.data[0])), uintptr(len(d.data))) //nolint:gosec // G103: as in syscall.Read
	}
	return d.errno != syscall.EAGAIN
}

// transfer moves at least one byte of data, unless the stream has ended. Its errors are those of package net. The caller
// holds d.mu.
func (c *directSocket) transfer(d *direction, data []byte) (int, error) {
	if len(data) == 0 {
		return 0, nil
	}
	d.data = data
	err := d.await(d.attempt)
	d.data = nil
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		failed.Op = d.name
	}
	switch {
	case err != nil:
		return 0, err
	case d.errno != 0:
		local := c.LocalAddr()
		return 0, &net.OpError{Op: d.name, Net: local.Network(), Source: local, Addr: c.RemoteAddr(), Err: os.NewSyscallError(d.name, d.errno)}
	case d.done == 0:
		return 0, io.EOF
	}
	return int(d.done), nil
}

func (c *directSocket) Read(b []byte) (int, error) {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	return c.transfer(&c.in, b)
}

func (c *directSocket) Write(b []byte) (written int, err error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	for written < len(b) && err == nil {
		var n int
		n, err = c.transfer(&c.out, b[written:])
		written += n
	}
	return written, err
}
