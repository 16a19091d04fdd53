package client

import (
	"net/http"
	"slices"
	"strings"
	"testing"
)

func agreesWithNetHTTP(t *testing.T, lines ...string) {
	t.Helper()
	r := &http.Request{Header: http.Header{"Cookie": lines}}
	var want []string
	for _, cookie := range r.CookiesNamed("id") {
		want = append(want, cookie.Value)
	}
	if got := appendCookies(nil, r, "id"); !slices.Equal(got, want) {
		t.Fatalf("%.200q has the cookies %.200q, but %.200q for net/http", lines, got, want)
	}
}

func TestEachByteOfACookieCountsAsInNetHTTP(t *testing.T) {
	const line = "a=b; id=0123456789abcdefghi; c"
	for i := range len(line) {
		for b := range 256 {
			agreesWithNetHTTP(t, line[:i]+string([]byte{byte(b)})+line[i+1:])
		}
	}
}

func FuzzCookies(f *testing.F) {
	f.Add("id=0123456789abcdef.0123; id-refresh=x", "")
	f.Add(" id = a b ;;id;ID=c;\tid=d=e\r\n", "id=f")
	f.Add(`id=a; id="b"; id="; id=\`, "id=\xff\xff\xff\xff\xff\xff\xff\xff")
	f.Add("id=a", strings.Repeat(";", 3000))
	f.Fuzz(func(t *testing.T, first, second string) { agreesWithNetHTTP(t, first, second) })
}
