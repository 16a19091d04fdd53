package client_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
)

func BenchmarkCached(b *testing.B) {
	kq := clienttest.New(b).Client(client.Config{})
	sent, ctx := token(b, kq, "ada"), b.Context()
	for kq.Stats().Hits == 0 {
		noError(b, ignore(kq.Verify(ctx, sent)))
	}
	b.Run("Verify", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := kq.Verify(ctx, sent); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("Require", func(b *testing.B) {
		b.ReportAllocs()
		handler := kq.Require(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		r, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+sent)
		for b.Loop() {
			handler.ServeHTTP(w, r)
		}
		if w.Code != http.StatusOK {
			b.Fatal(w.Code)
		}
	})
}
