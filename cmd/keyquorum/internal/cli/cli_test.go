package cli

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

func TestColoursAreOnlyForTerminals(t *testing.T) {
	terminal, err := os.Open(os.DevNull) // a character device, as terminals are
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	for name, want := range map[string]bool{"": true, "NO_COLOR": false, "TERM": false} {
		set := map[string]string{name: "dumb"}
		env := func(asked string) (string, bool) { v, ok := set[asked]; return v, ok }
		if got := NewPrinter(terminal, env).colour; got != want {
			t.Errorf("with %q set: %t", name, got)
		}
	}
}

// Every error of the client has a defined exit code. It is 3 if the error does not settle the question.
func TestEveryFailureHasItsExitCode(t *testing.T) {
	for _, refused := range []error{
		rpcclient.ErrInvalidArgument, rpcclient.ErrNotFound, rpcclient.ErrConflict, rpcclient.ErrResourceExhausted, rpcclient.ErrFailedPrecondition,
		rpcclient.ErrUnauthenticated, rpcclient.ErrPermissionDenied, ErrNo,
	} {
		if ExitCode(refused) != 1 {
			t.Errorf("%v: %d", refused, ExitCode(refused))
		}
	}
	for _, silent := range []error{
		rpcclient.ErrUnavailable, rpcclient.ErrDeadlineExceeded, rpcclient.ErrOutcomeUnknown, rpcclient.ErrCanceled, rpcclient.ErrUnimplemented,
		rpcclient.ErrInternal, ErrBadAnswer, errUnwritten, context.Canceled, context.DeadlineExceeded,
	} {
		if ExitCode(silent) != 3 {
			t.Errorf("%v: %d", silent, ExitCode(silent))
		}
	}
}

func FuzzSettingsFile(f *testing.F) {
	f.Add("addr: [a, b]\nttl: 5m\n")
	f.Add("a: &x [1]\nb: *x\n")
	f.Add("? {a: b}\n: c\n<<: {d: e}\n")
	f.Fuzz(func(t *testing.T, text string) {
		path := filepath.Join(t.TempDir(), "keyquorum.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		s := &settings{file: map[string]given{}, names: flagNames{"a": true, "b": true, "addr": true, "ttl": true}}
		if err := s.readFile(path); err != nil {
			return
		}
		for key, v := range s.file {
			if len(v.texts) == 0 {
				t.Errorf("the setting %q has no value", key)
			}
		}
	})
}
