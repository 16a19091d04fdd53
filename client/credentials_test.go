package client

import (
	"encoding/base64"
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"
)

func FuzzNoHeaderHidesTheCookie(f *testing.F) {
	const header = `{"alg":"HS256","kid":"BAAAAAAAAAAAAAAAAAAAAA","typ":"JWT"}`
	token := base64.RawURLEncoding.EncodeToString([]byte(header)) + ".e30.e30"
	f.Add("Bearer null", "s=a.b.c")
	f.Add("Bearer "+token+", Bearer", "s="+token+"x; s=")
	f.Fuzz(func(t *testing.T, authorization, cookies string) {
		cookies = cookies[:min(len(cookies), 2000)] // net/http ignores all cookies if there are thousands
		r := &http.Request{Header: http.Header{"Authorization": {authorization}, "Cookie": {cookies, "s=" + token}}}
		all, err := credentialsOf(r, "s")
		found := slices.ContainsFunc(all, func(c credential) bool { return c.token == token && c.inCookie })
		if len(all) > maxCredentials || !found && !errors.Is(err, errTooMany) {
			t.Errorf("%v, %v", all, err)
		}
	})
}

func TestTheNewestCookieIsSelected(t *testing.T) {
	older := credential{inCookie: true, user: &Verified{User: "ada", IssuedAt: time.Unix(1, 0)}}
	newer := credential{inCookie: true, user: &Verified{User: "ada", IssuedAt: time.Unix(2, 0)}}
	for _, all := range []credentials{{older, newer}, {newer, older}} {
		if got, err := all.user(); got != newer.user {
			t.Errorf("%v, %v", got, err)
		}
	}
}
