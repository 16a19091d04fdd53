package rpcclient

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/internal/plainfile"
	"github.com/keyquorum/keyquorum/internal/secret"
)

const (
	// tokenInterval is how often the file of an API token is read, unless a node refuses the token.
	tokenInterval = time.Second
	// maxAPIToken is in bytes, and far more than an API token has.
	maxAPIToken = 4 << 10
)

// apiToken is the client's API token. It is safe for concurrent use, and does not print the token.
type apiToken struct {
	path    string // empty if the token is not in a file
	state   atomic.Pointer[tokenState]
	reading sync.Mutex // held while the file is read
}

type tokenState struct {
	token secret.Text
	// readAt is when the file was read last; zero if it has to be read now.
	readAt time.Time
	// err is why the file could not be used then. The client continues with the token from before.
	err error
}

func newAPIToken(token secret.Text) (*apiToken, error) {
	token = secret.NewText(secret.Unwrap(token.Reveal()))
	if !isAPIToken(token.Reveal()) {
		return nil, errors.New("it is not of the form of an API token, kq_ID_SECRET")
	}
	t := &apiToken{}
	t.state.Store(&tokenState{token: token})
	return t, nil
}

func openAPIToken(path string) (*apiToken, error) {
	t := &apiToken{path: path}
	t.state.Store(&tokenState{})
	t.read()
	return t, t.state.Load().err
}

// isAPIToken reports whether s can be sent in a header. The cluster checks the rest.
func isAPIToken(s string) bool {
	return s != "" && len(s) <= maxAPIToken && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// get returns the current token. If the file has to be read, one caller does that, and the others do not wait.
func (t *apiToken) get() secret.Text {
	if t.path != "" && time.Since(t.state.Load().readAt) >= tokenInterval && t.reading.TryLock() {
		t.read()
		t.reading.Unlock()
	}
	return t.state.Load().token
}

// currentToken returns the client's API token, which is empty if it has none.
func (c *Client) currentToken() secret.Text {
	if c.token == nil {
		return secret.Text{}
	}
	return c.token.get()
}

// refused makes the next request read the file.
func (t *apiToken) refused() {
	now := *t.state.Load()
	now.readAt = time.Time{}
	t.state.Store(&now)
}

func (t *apiToken) read() {
	now := *t.state.Load()
	now.readAt = time.Now()
	token, err := readAPIToken(t.path)
	if now.err = err; err == nil {
		now.token = token
	}
	t.state.Store(&now)
}

// readAPIToken reads a token from a file. Its errors do not quote the file, which can have another secret.
func readAPIToken(path string) (secret.Text, error) {
	content, err := plainfile.Read(path, maxAPIToken, plainfile.PrivateToGroup)
	if err != nil {
		return secret.Text{}, err
	}
	defer clear(content)
	token := secret.Unwrap(string(content))
	if !isAPIToken(token) {
		return secret.Text{}, fmt.Errorf("%s does not hold an API token alone, of the form kq_ID_SECRET", path)
	}
	return secret.NewText(token), nil
}
