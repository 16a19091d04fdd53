//go:build linux

package gateways_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// response is what the client received, and what the application got for it.
type response struct {
	status int
	header http.Header
	body   string
	got    *got
}

// lists reports whether a header has an item among its comma-separated values.
func (r response) lists(name, item string) bool {
	return slices.Contains(list(strings.ToLower(strings.Join(r.header.Values(name), ","))), strings.ToLower(item))
}

// open sends a request through the proxy. The caller closes the response's body.
func (r *rig) open(method, path string, header http.Header, body io.Reader) *http.Response {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), 2*time.Minute)
	r.Cleanup(cancel)
	req, err := http.NewRequestWithContext(ctx, method, r.proxy+path, body)
	if err != nil {
		r.Fatal(err)
	}
	req.Header = header
	res, err := r.client.Do(req)
	if err != nil {
		r.Fatal(err)
	}
	return res
}

func (r *rig) fetch(method, path string, header http.Header) response {
	r.Helper()
	res := r.open(method, path, header, nil)
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	return response{res.StatusCode, res.Header, string(body), r.app.take()}
}

func cookie(token string) http.Header { return http.Header{"Cookie": {"session=" + token}} }

// check runs subtests on one rig, with ada's cookie.
func (r *rig) check(t *testing.T, checks map[string]func(r *rig, ada http.Header)) {
	t.Helper()
	ada := cookie(r.issue("shop", "ada", nil))
	for name, check := range checks {
		t.Run(name, func(t *testing.T) {
			sub := *r
			sub.TB = t
			r.app.take()
			check(&sub, ada)
		})
	}
}

func TestAnOrdinaryApplicationWorks(t *testing.T) {
	testkit.Full(t)
	forEachReal(t, func(t *testing.T, p proxy) {
		p.start(t).check(t, map[string]func(*rig, http.Header){
			"redirect": checkRedirect, "upload": checkUpload, "WebSocket": checkWebSocket, "events": checkEvents,
			"files": checkFiles, "large tokens": checkLargeTokens, "headers": checkHeaders, "URLs": checkURLs,
			"own responses": checkOwnResponses,
		})
	})
}

func checkRedirect(r *rig, ada http.Header) {
	if res := r.fetch("POST", "/old", ada); res.status != 303 || res.header.Get("Location") != r.proxy+"/new" {
		r.Errorf("%d to %q", res.status, res.header.Get("Location"))
	}
}

func checkUpload(r *rig, ada http.Header) {
	for _, header := range []http.Header{ada, with(ada, "Expect", "100-continue")} {
		for _, body := range []io.Reader{io.LimitReader(zeros{}, 5e6), strings.NewReader(strings.Repeat("x", 5e6))} {
			res := r.open("PUT", "/upload", header, body)
			_ = res.Body.Close()
			if got := r.app.take(); res.StatusCode != http.StatusOK || got == nil || got.body != 5e6 {
				r.Errorf("%T, Expect %q: %s, and the application got %v", body, header["Expect"], res.Status, got)
			}
		}
	}
}

func checkWebSocket(r *rig, ada http.Header) {
	handshake := http.Header{
		"Connection": {"keep-alive, Upgrade"}, "Upgrade": {"websocket"}, "Origin": {origin},
		"Sec-Websocket-Version": {"13"}, "Sec-Websocket-Key": {"AAAAAAAAAAAAAAAAAAAAAA=="},
	}
	if res := r.fetch("GET", "/socket", handshake); res.status != 401 || res.got != nil {
		r.Errorf("a guest: %+v", res)
	}
	res := r.open("GET", "/socket", with(handshake, "Cookie", ada.Get("Cookie")), nil)
	defer res.Body.Close()
	socket, ok := res.Body.(io.ReadWriter)
	if !ok {
		r.Fatalf("the handshake: %s", res.Status)
	}
	_, _ = io.WriteString(socket, "\x81\x85\x00\x00\x00\x00hello")
	if reply := readFrame(bufio.NewReader(socket)); reply != "hello ada" {
		r.Errorf("the reply is %q", reply)
	}
}

func checkEvents(r *rig, ada http.Header) {
	res := r.open("GET", "/events", ada, nil)
	defer res.Body.Close()
	if line, err := bufio.NewReader(res.Body).ReadString('\n'); line != "data: hello\n" {
		r.Errorf("%q, %v", line, err)
	}
}

func checkFiles(r *rig, ada http.Header) {
	part := r.fetch("GET", "/invoice.txt", with(ada, "Range", "bytes=2-4"))
	if part.status != 206 || part.body != "234" || !part.lists("Cache-Control", "no-store") {
		r.Errorf("a range: %+v", part)
	}
	since := with(ada, "If-Modified-Since", part.header.Get("Last-Modified"))
	if res := r.fetch("GET", "/invoice.txt", since); res.status != 304 {
		r.Errorf("an unchanged file: %+v", res)
	}
	for _, header := range []http.Header{nil, ada} {
		res := r.fetch("GET", "/static/logo.txt", header)
		if !slices.Equal(res.header["Cache-Control"], []string{"max-age=3600"}) ||
			!res.lists("Vary", "Origin") || !res.lists("Vary", "Accept-Language") {
			r.Errorf("a public file: %+v", res)
		}
	}
}

func checkLargeTokens(r *rig, _ http.Header) {
	token := r.issueLong()
	header := with(bearer(token), "Cookie", "other="+strings.Repeat("x", 4000)+"; session="+token)
	res := r.fetch("POST", "/renew", with(header, "X-New-Token", token))
	if res.status != 200 || !slices.Equal(res.header["Set-Cookie"], []string{"session=" + token, "theme=dark"}) {
		r.Errorf("a token of %d bytes: %d with %d cookies", len(token), res.status, len(res.header["Set-Cookie"]))
	}
	admin := r.issue("shop", "bob", map[string]string{"role": "admin", "plan": strings.Repeat("é", 1000)})
	res = r.fetch("GET", "/admin", cookie(admin))
	if res.got == nil || res.got.header.Get("X-Auth-Plan") != strings.Repeat("%C3%A9", 1000) {
		r.Errorf("a large claim did not arrive: %d", res.status)
	}
}

func checkHeaders(r *rig, ada http.Header) {
	for _, name := range []string{"X-Author", "X-Authorization", "X-Auth-Token", "X-Csrf-Token", "X-Requested-With"} {
		if res := r.fetch("GET", "/", with(ada, name, "kept")); res.got == nil || res.got.header.Get(name) != "kept" {
			r.Errorf("%s did not arrive: %d", name, res.status)
		}
	}
	for name, want := range map[string]string{
		"X-Forwarded-For": "127.0.0.1", "X-Forwarded-Proto": "http", "X-Forwarded-Host": r.proxy[len("http://"):],
	} {
		res := r.fetch("GET", "/", with(ada, name, "forged"))
		if res.got == nil || !slices.Equal(res.got.header[name], []string{want}) {
			r.Errorf("%s is not %s: %v", name, want, res.got)
		}
	}
	// Java's HTTP client offers this upgrade by default.
	h2c := with(with(ada, "Connection", "Upgrade, HTTP2-Settings"), "Upgrade", "h2c")
	if res := r.fetch("GET", "/", with(h2c, "Http2-Settings", "AAMAAABk")); res.status != 200 {
		r.Errorf("with an offer of h2c: %d", res.status)
	}
}

func checkURLs(r *rig, ada http.Header) {
	for _, uri := range []string{"/projects/a%2Fb", "/caf%C3%A9", "/100%25", "/a+b,c;d=@e", "/?next=%2Fa%3Fb&c[]=1,2"} {
		if res := r.fetch("GET", uri, ada); res.got == nil || res.got.uri != uri {
			r.Errorf("%s: %d, and the application got %v", uri, res.status, res.got)
		}
	}
}

func checkOwnResponses(r *rig, ada http.Header) {
	if res := r.fetch("GET", "/broken", ada); res.status != 500 || !strings.Contains(res.body, "own error") {
		r.Errorf("an error page: %+v", res)
	}
	for from, want := range map[string]string{origin: origin, "https://other.example": "*"} {
		res := r.fetch("GET", "/static/font", http.Header{"Origin": {from}})
		if !slices.Equal(res.header["Access-Control-Allow-Origin"], []string{want}) {
			r.Errorf("the application's own CORS header, from %s: %+v", from, res)
		}
	}
}
