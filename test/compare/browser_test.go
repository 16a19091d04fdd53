//go:build linux

package compare

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// line is one caller's HTTP connection to one server. It leaves more of the machine to the servers than http.Client.
type line struct {
	address string
	conn    net.Conn
	in      *bufio.Reader
	out     []byte
}

// lines returns a line to an address for each caller. They connect when they are first used.
func (s *site) lines(address string, callers int) []line {
	all := make([]line, callers)
	for i := range all {
		all[i].address = address
		s.t.Cleanup(all[i].hangUp)
	}
	return all
}

func (l *line) hangUp() {
	if l.conn != nil {
		_ = l.conn.Close()
		l.conn = nil
	}
}

// ask sends a GET, or a POST if there is a form.
func (l *line) ask(path, cookies, form string) (*answer, error) {
	if l.conn == nil {
		conn, err := new(net.Dialer).DialContext(background, "tcp", l.address)
		if err != nil {
			return nil, err
		}
		l.conn, l.in = conn, bufio.NewReader(conn)
	}
	if form == "" {
		l.out = fmt.Appendf(l.out[:0], "GET %s HTTP/1.1\r\nHost: localhost\r\nCookie: %s\r\n\r\n", path, cookies)
	} else {
		l.out = fmt.Appendf(l.out[:0], "POST %s HTTP/1.1\r\nHost: localhost\r\nCookie: %s\r\n"+
			"Content-Type: application/x-www-form-urlencoded\r\nContent-Length: %d\r\n\r\n%s", path, cookies, len(form), form)
	}
	a, err := l.exchange()
	if err != nil {
		l.hangUp()
	}
	return a, err
}

func (l *line) exchange() (*answer, error) {
	if err := l.conn.SetDeadline(time.Now().Add(testkit.Timeout)); err != nil {
		return nil, err
	}
	if _, err := l.conn.Write(l.out); err != nil {
		return nil, err
	}
	res, err := http.ReadResponse(l.in, nil)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if res.Close {
		l.hangUp()
	}
	return &answer{res.StatusCode, res.Header, body}, err
}

// browser keeps cookies until they expire or are replaced.
type browser struct {
	user string
	jar  []cookie
	// cookies is the Cookie header, which is right until expires.
	cookies string
	expires time.Time
}

type cookie struct {
	name, value string
	expires     time.Time
}

// ask sends a request with the browser's cookies, and stores those of the answer.
func (b *browser) ask(l *line, path, form string) (*answer, error) {
	if now := time.Now(); now.After(b.expires) {
		b.sweep(now)
	}
	a, err := l.ask(path, b.cookies, form)
	if err != nil {
		return nil, err
	}
	for _, header := range a.header["Set-Cookie"] {
		set, err := http.ParseSetCookie(header)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errWrong, err)
		}
		now := time.Now()
		b.jar = slices.DeleteFunc(b.jar, func(c cookie) bool { return c.name == set.Name })
		b.jar = append(b.jar, cookie{set.Name, set.Value, now.Add(time.Duration(set.MaxAge) * time.Second)})
		b.sweep(now)
	}
	return a, nil
}

func (b *browser) sweep(now time.Time) {
	b.jar = slices.DeleteFunc(b.jar, func(c cookie) bool { return !c.expires.After(now) })
	b.cookies, b.expires = "", now.Add(time.Hour)
	for i, c := range b.jar {
		if i > 0 {
			b.cookies += "; "
		}
		b.cookies += c.name + "=" + c.value
		if c.expires.Before(b.expires) {
			b.expires = c.expires
		}
	}
}

// post submits a form, and checks the status of the answer.
func (b *browser) post(l *line, path, form string, status int) error {
	a, err := b.ask(l, path, form)
	if err == nil && a.status != status {
		err = fmt.Errorf("%s of %s has the status %d: %s", path, b.user, a.status, a.body)
	}
	return err
}
