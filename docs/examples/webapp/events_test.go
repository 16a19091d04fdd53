package main

import (
	"bufio"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/client/clienttest"
)

// listen opens the stream, and checks that its first event contains a text. It returns a check of all that follows.
func (b *browser) listen(app, first string) (mustEndWith func(string)) {
	b.t.Helper()
	res, err := b.http.Get(app + "/events")
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { res.Body.Close() })
	events := bufio.NewReader(res.Body)
	if got, err := events.ReadString('\n'); !strings.Contains(got, first) {
		b.t.Fatalf("the first event is %q, want %q: %v", got, first, err)
	}
	return func(want string) {
		b.t.Helper()
		if got, err := io.ReadAll(events); err != nil || strings.TrimSpace(string(got)) != want {
			b.t.Errorf("the stream ends with %q, want %q: %v", got, want, err)
		}
	}
}

func TestAStreamReportsANewRoleAndALogout(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	one, other := start(t, cluster, io.Discard), start(t, cluster, io.Discard)
	ada, bob := adaAndBob(t, one)
	mustEndWith := bob.listen(other, "role=member")
	ada.setRole(one, "bob", admin, http.StatusOK)
	mustEndWith("data: ended")
	mustEndWith = bob.listen(other, "role=admin")
	bob.logOut(one, everywhere)
	mustEndWith("data: ended")
	bob.listen(other, "data: ended")("")
}
