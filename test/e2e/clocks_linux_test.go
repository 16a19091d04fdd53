package e2e_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/chaos/sidecar"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// ahead sets the clocks of all nodes ahead, as a chaos run does. right sets them right again.
func ahead(t *testing.T, c *e2e.Cluster, by time.Duration) (right func()) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for _, n := range c.Nodes {
		all.Go(func() {
			if err := sidecar.Run(ctx, []string{"clock", "--pid", fmt.Sprint(n.PID()), "--wall", by.String()}, io.Discard); err != nil {
				t.Error(err)
			}
		})
	}
	return func() {
		stop()
		all.Wait()
	}
}

// The clocks of all nodes are 23 hours ahead for some seconds. Two minutes later, that has left no trace.
func TestClocksOfAllNodesThatWereAhead(t *testing.T) {
	testkit.Full(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root: it changes the clocks of processes")
	}
	t.Parallel()
	c := e2e.New(t, 3)
	c.Found()
	logIn := func(user string) (*v1.IssueResponse, error) {
		return c.Leader().API().Issue(t.Context(), &v1.IssueRequest{User: user, Ttl: durationpb.New(24 * time.Hour)})
	}
	isValid := func(token string) bool {
		res, err := c.Leader().API().Verify(t.Context(), &v1.VerifyRequest{Token: token})
		return err == nil && res.GetValid()
	}
	before, err := logIn("before")
	if err != nil {
		t.Fatal(err)
	}

	// Nodes go back to the time that their clocks showed for most of their life.
	testkit.Await(t, "the clocks to have been right for longer than they will be wrong", func() bool {
		return time.Since(before.GetIssuedAt().AsTime()) > 15*time.Second
	})
	right := ahead(t, c, 23*time.Hour)
	var meanwhile *v1.IssueResponse
	testkit.Await(t, "a token that is dated ahead", func() bool {
		meanwhile, err = logIn("meanwhile")
		return err == nil && time.Until(meanwhile.GetIssuedAt().AsTime()) > 22*time.Hour
	})
	right()
	testkit.Await(t, "the status to say that the time will be set back", func() bool {
		status, err := c.Leader().Status()
		return err == nil && strings.Contains(status.GetClock().GetAdvice(), "will be set back")
	})
	var after *v1.IssueResponse
	if !testkit.Within(2*time.Minute, func() bool { after, err = logIn("after"); return err == nil }) {
		t.Fatalf("two minutes after the clocks were right again: %v", err)
	}
	if ahead := time.Until(after.GetIssuedAt().AsTime()); ahead > time.Second {
		t.Errorf("a new token is dated ahead by %v", ahead)
	}
	for what, c := range map[string]struct {
		token string
		valid bool
	}{"from before": {before.GetToken(), true}, "dated ahead": {meanwhile.GetToken(), false}, "new": {after.GetToken(), true}} {
		if isValid(c.token) != c.valid {
			t.Errorf("a token that is %s: valid is %v", what, !c.valid)
		}
	}
}
