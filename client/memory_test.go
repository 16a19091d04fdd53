package client_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/client/clienttest"
)

// A client keeps the verdicts that are in use, and no more than it may.
func TestAClientKeepsTheVerdictsThatAreUsed(t *testing.T) {
	t.Parallel()
	cluster := clienttest.New(t)
	kq, none := cluster.Client(client.Config{MaxKept: 8}), cluster.Client(client.Config{MaxKept: -1})
	verify := func(kq *client.Client, token string) (remembered bool) {
		t.Helper()
		before := kq.Stats()
		if _, err := kq.Verify(t.Context(), token); err != nil {
			t.Fatal(err)
		}
		after := kq.Stats()
		if after.Hits+after.Misses != before.Hits+before.Misses+1 {
			t.Errorf("one verification changed the figures from %+v to %+v", before, after)
		}
		return after.Hits > before.Hits
	}
	always := token(t, kq, "ada")
	for end := time.Now().Add(10 * time.Second); !verify(kq, always); {
		if time.Now().After(end) {
			t.Fatal("no verdict is kept")
		}
	}
	if age := kq.Stats().LeaseAge; age < 0 || age > 5*time.Second {
		t.Errorf("the lease is %v old", age)
	}
	var once []string
	for i := range 20 {
		once = append(once, token(t, kq, fmt.Sprint("user-", i)))
		verify(kq, once[i])
		if !verify(kq, once[i]) || !verify(kq, always) {
			t.Errorf("after %d other tokens, one that was just verified is verified by a node", i)
		}
		if verify(none, always) {
			t.Error("a client that may keep nothing has kept a verdict")
		}
	}
	if verify(kq, once[0]) {
		t.Error("more is kept than allowed")
	}
	var long []string
	for i := range 4 {
		issued, err := kq.Issue(t.Context(), strings.Repeat("u", 250), nil, client.InSession(strings.Repeat("s", 250+i)))
		if err != nil {
			t.Fatal(err)
		}
		long = append(long, issued.Reveal())
		verify(kq, long[i])
	}
	if verify(kq, long[0]) {
		t.Error("long names take more memory than allowed")
	}
	verify(kq, always)
	if err := kq.RevokeUser(t.Context(), "ada"); err != nil {
		t.Fatal(err)
	}
	if _, err := kq.Verify(t.Context(), always); err == nil || kq.Stats().Dropped != 1 {
		t.Errorf("after the log-out: %v, %+v", err, kq.Stats())
	}
}
