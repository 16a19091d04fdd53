package client

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// afterExchange serves each request as if its cookie had just been exchanged for the tokens "access" and "offer".
func afterExchange(legacyCookie string, handler http.HandlerFunc) http.HandlerFunc {
	c := &Client{cfg: Config{CookieName: "s", LegacyCookie: LegacyCookie{Name: legacyCookie}}, refreshCookieName: "r"}
	token := newRefreshable(&v1.LoginResponse{Token: "access", RefreshToken: "offer"})
	return func(w http.ResponseWriter, r *http.Request) {
		c.serveExchanged(w, r, handler, &exchange{token: token, adopted: legacyCookie != "", began: time.Now()})
	}
}

func cookiesIn(header http.Header) string {
	var pairs []string
	for _, line := range header.Values("Set-Cookie") {
		pair, _, _ := strings.Cut(line, ";")
		pairs = append(pairs, pair)
	}
	return strings.Join(pairs, " ")
}

func TestALateResponseLeavesTheRefreshCookieOut(t *testing.T) {
	const timely, late = 100 * time.Second, 101 * time.Second
	for name, respond := range map[string]func(http.ResponseWriter){
		"return":      func(http.ResponseWriter) {},
		"Write":       func(w http.ResponseWriter) { io.WriteString(w, "text") },
		"WriteHeader": func(w http.ResponseWriter) { w.WriteHeader(http.StatusNotFound) },
		"Flush":       func(w http.ResponseWriter) { w.(http.Flusher).Flush() },
	} {
		for _, c := range []struct {
			delay              time.Duration
			legacyCookie, want string
		}{
			{timely, "", "s=access r=offer"},
			{late, "", "s=access"},
			{timely, "jwt", "jwt= s=access r=offer"},
			{late, "jwt", "s=access"},
			{timely, "s", "s= s=access r=offer"},
			{late, "s", ""},
		} {
			synctest.Test(t, func(t *testing.T) {
				w := httptest.NewRecorder()
				afterExchange(c.legacyCookie, func(w http.ResponseWriter, _ *http.Request) {
					time.Sleep(c.delay)
					respond(w)
				})(w, nil)
				if got := cookiesIn(w.Result().Header); got != c.want {
					t.Errorf("%s, %v: %q", name, c, got)
				}
			})
		}
	}
}

func TestARefreshCookieDoesNotAgeInTheServersBuffer(t *testing.T) {
	for delay, flushed := range map[time.Duration]bool{99 * time.Second: false, 101 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			w := httptest.NewRecorder()
			afterExchange("", func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusOK)
				time.Sleep(delay)
			})(w, nil)
			time.Sleep(time.Hour)
			if w.Flushed != flushed {
				t.Errorf("a handler of %v: flushed is %t", delay, w.Flushed)
			}
		})
	}
}

func TestAHandlerCannotMakeNewCookiesCacheable(t *testing.T) {
	w := httptest.NewRecorder()
	afterExchange("", func(w http.ResponseWriter, _ *http.Request) {
		for _, name := range []string{"Cache-Control", "CDN-Cache-Control", "Surrogate-Control", "X-Accel-Expires"} {
			w.Header().Set(name, "max-age=600, no-transform")
		}
		w.Header().Set("Set-Cookie", "style=dark")
		w.WriteHeader(http.StatusOK)
	})(w, nil)
	h := w.Result().Header
	if len(h) != 2 || h.Get("Cache-Control") != "no-store, no-transform" || cookiesIn(h) != "style=dark s=access r=offer" {
		t.Error(h)
	}
}

func TestHandlersKeepControlOfTheConnection(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{
		"a stream": func(w http.ResponseWriter, _ *http.Request) {
			control := http.NewResponseController(w)
			if control.SetWriteDeadline(time.Time{}) != nil || control.Flush() != nil {
				t.Error("the ResponseController does not work")
				return
			}
			<-w.(interface{ CloseNotify() <-chan bool }).CloseNotify()
		},
		"early hints": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusEarlyHints)
			clear(w.Header()) // as httputil.ReverseProxy does
		},
		"an upgrade": func(w http.ResponseWriter, _ *http.Request) {
			conn, _, err := w.(http.Hijacker).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\n")
			w.Header().Write(conn)
			fmt.Fprint(conn, "\r\n")
		},
	} {
		server := httptest.NewServer(afterExchange("", handler))
		t.Cleanup(server.Close)
		res, err := server.Client().Get(server.URL)
		if err != nil {
			t.Fatal(name, err)
		}
		res.Body.Close()
		if got := cookiesIn(res.Header); got != "s=access r=offer" {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestTheStoreOfAdoptedTokensIsBounded(t *testing.T) {
	a := adoptedTokens{tokens: map[legacyHash]*Token{}}
	var last legacyHash
	for i := range maxAdopted + 10 {
		last = legacyHash{byte(i), byte(i >> 8), byte(i >> 16)}
		a.put(last, &Token{})
	}
	if len(a.tokens) != maxAdopted || a.get(last) == nil {
		t.Error(len(a.tokens), a.get(last))
	}
}
