package chirouter_test

import (
	"net/http/httptest"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/docs/examples/integrations/chirouter"
)

func TestAPageOfAnotherOriginUsesTheAPI(t *testing.T) {
	const origin = "https://app.example.com"
	kq := clienttest.New(t).Client(client.Config{CookieDomain: "example.com"})
	defer kq.Close()
	router := chirouter.New(kq, origin)
	token, err := kq.Issue(t.Context(), "ada", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		method, path string
		status       int
		body         string
	}{
		{"GET", "/", 200, "hello, ada"},
		{"OPTIONS", "/session", 200, ""},
		{"GET", "/orders/7", 200, "order 7 of ada"},
		{"DELETE", "/session", 200, ""},
		{"GET", "/orders/7", 401, "Unauthorized\n"},
		{"GET", "/", 200, "hello, guest"},
	} {
		r, w := httptest.NewRequest(step.method, step.path, nil), httptest.NewRecorder()
		r.Header.Set("Origin", origin)
		if step.method == "OPTIONS" {
			r.Header.Set("Access-Control-Request-Method", "DELETE")
		} else {
			r.AddCookie(kq.Cookie(token))
		}
		router.ServeHTTP(w, r)
		allowed := w.Header().Get("Access-Control-Allow-Origin")
		if w.Code != step.status || w.Body.String() != step.body || allowed != origin {
			t.Errorf("%v: got %d %q, for origin %q", step, w.Code, w.Body, allowed)
		}
	}
}
