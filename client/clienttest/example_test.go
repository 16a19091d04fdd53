package clienttest_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
)

// exampleT is a testing.TB for the example, since examples have none.
type exampleT struct {
	testing.TB

	cleanups []func()
}

func (*exampleT) Helper()                  {}
func (*exampleT) Context() context.Context { return context.Background() }
func (t *exampleT) Cleanup(f func())       { t.cleanups = append(t.cleanups, f) }

func (t *exampleT) end() {
	for _, f := range slices.Backward(t.cleanups) {
		f()
	}
}

// This tests a service with a real cluster: with a user who is logged in, with one who is logged out, and while a node is
// stopped.
func Example() {
	t := &exampleT{} // in a test, use its *testing.T
	defer t.end()

	cluster := clienttest.NewCluster(t, 3)
	kq := cluster.Client(client.Config{Audience: "shop"})
	defer kq.Close()
	service := kq.Require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "the cart of %s", client.FromContext(r.Context()).User)
	}))
	token, err := kq.Issue(t.Context(), "alice", nil)
	if err != nil {
		t.Fatal(err)
	}
	ask := func() {
		r, w := httptest.NewRequest(http.MethodGet, "/cart", http.NoBody), httptest.NewRecorder()
		r.AddCookie(kq.Cookie(token))
		service.ServeHTTP(w, r)
		fmt.Println(w.Code, w.Body)
	}

	ask()
	cluster.Stop(cluster.Leader())
	ask()
	if err := kq.RevokeUser(t.Context(), "alice"); err != nil {
		t.Fatal(err)
	}
	ask()
	// Output:
	// 200 the cart of alice
	// 200 the cart of alice
	// 401 Unauthorized
}
