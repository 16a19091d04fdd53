//go:build unix

package testkit

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestOneKindSharesItsTurnAndTheOtherWaits(t *testing.T) {
	one, other := "one-"+t.Name(), "other-"+t.Name()
	first, err := awaitTurn(one, other)
	if err != nil {
		t.Fatal(err)
	}
	second, err := awaitTurn(one, other)
	if err != nil {
		t.Fatal(err)
	}
	began := make(chan *os.File, 1)
	go func() {
		turn, _ := awaitTurn(other, one)
		began <- turn
	}()
	queue := filepath.Join(filepath.Dir(first.Name()), one+"-queue.lock")
	for _, running := range []*os.File{first, second} {
		Await(t, "the other kind to queue", func() bool { return len(began) > 0 || held(t, queue) })
		if len(began) > 0 {
			t.Fatal("the other kind began too early")
		}
		running.Close()
	}
	if err := (<-began).Close(); err != nil {
		t.Fatal(err)
	}
}

func held(t *testing.T, name string) bool {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	return errors.Is(syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}
