//go:build linux

package compare

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"

	"github.com/alexedwards/scs/redisstore"
	"github.com/alexedwards/scs/v2"
	redigo "github.com/gomodule/redigo/redis"

	"github.com/keyquorum/keyquorum/client"
)

const scsWithRedis = "scs with one Redis"

// newSCS returns a session manager with default settings, so a page reads Redis once and writes nothing. Its pool
// keeps every connection.
func newSCS(address string, secure *tls.Config) (*scs.SessionManager, *redigo.Pool) {
	pool := &redigo.Pool{MaxIdle: 1024, DialContext: func(ctx context.Context) (redigo.Conn, error) {
		return redigo.DialContext(ctx, "tcp", address, redigo.DialUseTLS(secure != nil), redigo.DialTLSConfig(secure))
	}}
	manager := scs.New()
	manager.Store = redisstore.New(pool)
	return manager, pool
}

// ourPage and scsPage respond with the user's name, or with 401.
func ourPage(kq *client.Client) http.Handler {
	return kq.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, client.FromContext(r.Context()).User)
	}))
}

func scsPage(manager *scs.SessionManager) http.Handler {
	return manager.LoadAndSave(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user := manager.GetString(r.Context(), "user")
		if user == "" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = io.WriteString(w, user)
	}))
}

// answer is a response. It is also an http.ResponseWriter that can be reused.
type answer struct {
	status int
	header http.Header
	body   []byte
}

func (a *answer) Header() http.Header    { return a.header }
func (a *answer) WriteHeader(status int) { a.status = status }

func (a *answer) Write(p []byte) (int, error) { return a.WriteString(string(p)) }

func (a *answer) WriteString(text string) (int, error) {
	a.body = append(a.body, text...)
	return len(text), nil
}

// shows checks that the answer is the page of a user.
func (a *answer) shows(user string) error {
	if a.status != http.StatusOK {
		return fmt.Errorf("the page of %s has the status %d", user, a.status)
	}
	if string(a.body) != user {
		return fmt.Errorf("%w: %s got the page of %q", errWrong, user, a.body)
	}
	return nil
}

// refuses checks that the answer is a 401.
func (a *answer) refuses() error {
	switch {
	case a.status == http.StatusUnauthorized:
		return nil
	case a.status < http.StatusInternalServerError:
		return fmt.Errorf("%w: a cookie that is not valid got the status %d", errWrong, a.status)
	}
	return fmt.Errorf("a cookie that is not valid got the status %d", a.status)
}

// forged returns a cookie with a change near its end, where a signature or a random id is.
func forged(cookie string) string {
	text := []byte(cookie)
	if c := &text[len(text)-8]; *c == 'A' {
		*c = 'B'
	} else {
		*c = 'A'
	}
	return string(text)
}

// direct returns a function that calls a handler with a Cookie header. Each caller reuses one request and one answer.
func direct(h http.Handler, callers int) func(i int, cookies string) *answer {
	type exchange struct {
		answer
		request *http.Request
		cookies []string
		_       [64]byte // callers share no cache line
	}
	all := make([]exchange, callers)
	for i := range all {
		e := &all[i]
		e.header, e.body, e.cookies = http.Header{}, make([]byte, 0, 64), make([]string, 1, 4)
		e.request = httptest.NewRequestWithContext(background, http.MethodGet, "/", http.NoBody)
		e.request.Header["Cookie"] = e.cookies
	}
	return func(i int, cookies string) *answer {
		e := &all[i%callers]
		e.status, e.body, e.cookies[0] = http.StatusOK, e.body[:0], cookies
		clear(e.header)
		h.ServeHTTP(&e.answer, e.request)
		return &e.answer
	}
}

func (s *session) accessCookie() string { return client.DefaultCookieName + "=" + s.ours }

// cookies returns the Cookie header of the session's browser.
func (s *session) cookies() string { return s.accessCookie() + "; __Host-refresh=" + s.refresh }

// guarding measures a handler behind each side's middleware, without a server or a connection.
func (s *site) guarding(n int) []result {
	const callers = 64
	all := s.grow(n)
	kq := s.leased()
	defer kq.Close()
	manager, pool := newSCS(s.redis.address, s.peerTLS())
	defer pool.Close()
	ourCookies, theirCookies := make([]string, n), make([]string, n)
	s.prepare(callers, n, func(i int) error {
		ctx, err := manager.Load(background, "")
		if err != nil {
			return err
		}
		manager.Put(ctx, "user", all[i].user)
		token, _, err := manager.Commit(ctx)
		ourCookies[i], theirCookies[i] = all[i].cookies(), manager.Cookie.Name+"="+token
		return err
	})
	s.fillCache(kq, all)
	visits := func(page http.Handler, cookies []string, valid string) side {
		get := direct(page, callers)
		s.run(load{1, 1, unlimited}, func(int) error { return get(0, forged(valid)).refuses() })
		visit := func(i int) error {
			k := rand.IntN(n)
			return get(i, cookies[k]).shows(all[k].user)
		}
		s.warmUp(callers, visit)
		return always(visit)
	}
	our, their := s.byTurns(load{callers, unlimited, *turnTime},
		visits(ourPage(kq.Client), ourCookies, all[0].accessCookie()), visits(scsPage(manager), theirCookies, theirCookies[0]))
	return []result{{
		what: fmt.Sprintf("A handler behind Require, without HTTP, %s sessions", grouped(n)),
		peer: scsWithRedis, ours: our, theirs: their, showAllocations: true,
	}}
}
