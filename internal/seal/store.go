package seal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tink-crypto/tink-go/v2/keyset"

	"github.com/keyquorum/keyquorum/internal/filelock"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// Provider is where a node gets the master keyring from.
type Provider interface {
	// Load returns the keyring as it is now. It can be called again, to see a changed one.
	Load(ctx context.Context) (*Keyring, error)
}

var (
	// ErrUnavailable means that the command which prints a keyring has failed. It may succeed later.
	ErrUnavailable = errors.New("the provider of the keyring is not available")
	// ErrReadOnly means that this program cannot change the keyring, as it is not in a file.
	ErrReadOnly = errors.New("this program cannot change it")
	// ErrNoSuchKey means that a keyring has no master key with an id.
	ErrNoSuchKey = errors.New("there is no such master key in it")
)

// Store is where a keyring is kept: a file, an environment variable, or a command's output. Errors never quote its content.
type Store struct {
	name string // for messages, as in "the keyring in environment variable KEYRING"
	path string // of the file; empty for what this program cannot change
	read func(ctx context.Context) ([]byte, error)
}

var _ Provider = (*Store)(nil)

// File is the keyring in the file at path. See plainfile.PrivateToGroup for the file's permissions.
func File(path string) *Store {
	return &Store{"keyring " + path, path, func(context.Context) ([]byte, error) {
		b, err := plainfile.Read(path, MaxText, plainfile.PrivateToGroup)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("there is no keyring at %s: copy the cluster's there; "+
				"only for a new cluster, make one with \"keyquorum keyring init\": %w", path, err)
		}
		if err != nil {
			return nil, fmt.Errorf("the keyring: %w", err)
		}
		return b, nil
	}}
}

// Env is the keyring in the environment variable name, which has the content of a keyring file.
func Env(name string) *Store {
	return &Store{name: "the keyring in environment variable " + name, read: func(context.Context) ([]byte, error) {
		value := os.Getenv(name)
		if value == "" {
			return nil, fmt.Errorf(`environment variable %s is empty or not set: it must hold the content of a file made with "keyquorum keyring init"`, name)
		}
		return []byte(value), nil
	}}
}

// Command is the keyring that a program prints to its standard output, with the content of a keyring file. The program gets the
// arguments as they are, without a shell, and this process's environment. Loading fails with ErrUnavailable if it ends with an
// error or takes more than 20 s.
func Command(program string, args ...string) *Store {
	name := "the keyring that " + program + " prints" // arguments can be secret
	return &Store{name: name, read: func(ctx context.Context) ([]byte, error) {
		b, err := output(ctx, program, args)
		if err != nil {
			clear(b)
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		return b, nil
	}}
}

// Open returns the keyring that spec names: the path of a file, or file:PATH; env:NAME for an environment variable; or
// command:PROGRAM ARG ... for the output of a program, whose arguments are separated by spaces. It reads nothing yet.
func Open(spec string) (*Store, error) {
	kind, rest, _ := strings.Cut(spec, ":")
	switch {
	case kind == "env" && rest != "":
		return Env(rest), nil
	case kind == "command" && strings.ContainsAny(filepath.ToSlash(rest), `"'\`): // paths on Windows have backslashes
		return nil, errors.New("must have no quotes and no backslashes after command:, as no shell reads them; name a script that has them")
	case kind == "command" && strings.TrimSpace(rest) != "":
		words := strings.Fields(rest)
		return Command(words[0], words[1:]...), nil
	case kind == "file" && strings.HasPrefix(rest, "///"): // as URLs of files are spelled
		return File(rest[2:]), nil
	case strings.HasPrefix(rest, "//"), spec == "", strings.TrimSpace(rest) == "" && (kind == "env" || kind == "command" || kind == "file"):
		return nil, errors.New("must be the path of a file, env:NAME or command:PROGRAM")
	case kind == "file":
		return File(rest), nil
	}
	return File(spec), nil
}

// String names the keyring in messages.
func (s *Store) String() string { return s.name }

// Path returns the keyring's file; empty if it is not in one.
func (s *Store) Path() string { return s.path }

// Load implements Provider.
func (s *Store) Load(ctx context.Context) (*Keyring, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	b, err := s.read(ctx)
	if err != nil {
		return nil, err
	}
	defer clear(b)
	text, err := plainfile.Text(b) // a variable or a command can pass on a file as it was saved
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.name, err)
	}
	defer clear(text)
	k, err := Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s %w", s.name, err)
	}
	return k, nil
}

// Init makes a new keyring in a file that does not exist yet. If there is a keyring, it stays as it is, and the error wraps fs.ErrExist.
func (s *Store) Init(ctx context.Context) error {
	if s.path == "" {
		if b, err := s.read(ctx); err == nil {
			clear(b)
			return fmt.Errorf("%s exists already: %w", s.name, fs.ErrExist)
		}
		return s.readOnly()
	}
	b, err := newText()
	if err != nil {
		return err
	}
	defer clear(b)
	if err := plainfile.WriteNew(s.path, b, 0o600); err != nil {
		return fmt.Errorf("the keyring: %w", err)
	}
	return nil
}

func (s *Store) readOnly() error {
	return fmt.Errorf("%s: %w: change it in a file, and store that file's content there", s.name, ErrReadOnly)
}

// Rotate adds a master key and returns its id. Nothing is sealed under it yet: the primary key stays the same.
func (s *Store) Rotate(ctx context.Context) (id uint32, err error) {
	template, err := masterKeyTemplate()
	if err != nil {
		return 0, fmt.Errorf("making a master key: %w", err)
	}
	err = s.change(ctx, func(m *keyset.Manager) error {
		id, err = m.Add(template)
		return err
	})
	return id, err
}

// Drop deletes the master key with the id for good, and makes another one the primary.
func (s *Store) Drop(ctx context.Context, id, primary uint32) error {
	k, err := s.Load(ctx)
	if err != nil {
		return err
	}
	for _, needed := range []uint32{id, primary} {
		if !slices.Contains(k.IDs(), needed) {
			return fmt.Errorf("%s: %w: %d", s.name, ErrNoSuchKey, needed)
		}
	}
	return s.change(ctx, func(m *keyset.Manager) error {
		if err := m.SetPrimary(primary); err != nil {
			return err
		}
		return m.Delete(id)
	})
}

func (s *Store) change(ctx context.Context, do func(*keyset.Manager) error) error {
	if s.path == "" {
		return s.readOnly()
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(s.path)) // the file itself is replaced
	if err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	defer dir.Close()
	if err := filelock.Lock(dir); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("%s: another process changes a keyring in this folder; run the command again: %w", s.name, err)
	}
	before, err := s.read(ctx)
	if err != nil {
		return err
	}
	defer clear(before)
	b, err := change(before, do)
	if err != nil {
		return fmt.Errorf("%s %w", s.name, err)
	}
	defer clear(b)
	now, err := s.read(ctx)
	defer clear(now)
	if err != nil || !bytes.Equal(now, before) {
		return fmt.Errorf("%s was changed by somebody else at the same time, and was left as it is: run the command again", s.name)
	}
	if err := plainfile.Replace(s.path, b); err != nil {
		return fmt.Errorf("the keyring: %w", err)
	}
	return nil
}

// commandTimeout is how long a command may take to print a keyring.
const commandTimeout = 20 * time.Second

// output runs a program and returns what it prints, which is in no other buffer of this process.
func output(ctx context.Context, program string, args []string) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, commandTimeout, fmt.Errorf("it took more than %v", commandTimeout))
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...) //nolint:gosec // the operator says which
	complaint := &head{}
	cmd.Stderr, cmd.WaitDelay = complaint, time.Second
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("%w. Name a program that this process can run: a service's sandbox refuses some, and the "+
			"container image has none. See docs/operating/keyring.md", err)
	}
	b := make([]byte, MaxText+1)
	n, _ := io.ReadFull(stdout, b) // if it fails, Wait says why
	if n > MaxText {
		cancel()
		_ = cmd.Wait() // it was killed
		return b, fmt.Errorf("its output is %w", plainfile.ErrTooLong)
	}
	err = cmd.Wait()
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		err = fmt.Errorf("%w: %w: %s", ErrUnavailable, err, strings.TrimSpace(string(*complaint)))
	}
	return b[:n], err
}

// head keeps the first 500 bytes that are written to it.
type head []byte

func (s *head) Write(b []byte) (int, error) {
	*s = append(*s, b[:min(len(b), 500-len(*s))]...)
	return len(b), nil
}
