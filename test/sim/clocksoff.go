package sim

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/node"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// clocksOff sets the wall clocks of a majority wrong, and right again, before the callers start. Afterwards, all must be as if they had
// been right: at once if they were behind, and within two minutes if they were ahead.
//
// Shortly before the log's time is set back, one member is cut off. The callers start when tokens are issued again: the member must
// not judge them by the old time.
func (w *World) clocksOff(s Step) string {
	for _, b := range w.books {
		c := &worker{world: w, book: b, rng: w.random("login " + b.user)}
		ctx, cancel := bounded(5 * time.Second)
		c.stayLoggedIn(ctx)
		cancel()
	}
	before := w.logIn("before", time.Hour)
	dormant := w.logInFor(5*time.Minute, time.Hour) // most jumps pass its idle limit
	w.sleep(s.For + 5*time.Second)                  // the nodes go by the time that the clocks showed for longer
	undo := make([]func(), len(s.Side))
	for i, place := range s.Side {
		clocks := w.members[place].clocks
		was := clocks.jump(0)
		clocks.jump(was + s.By)
		undo[i] = func() { clocks.jump(was) }
	}
	w.sleep(s.For)
	meanwhile := w.logIn("meanwhile", time.Hour)
	for _, right := range undo {
		right()
	}
	within := 5 * time.Second
	if s.By > 0 {
		within = 2 * time.Minute
		if !w.await(within, func() bool { return strings.Contains(w.timeAdvice(), "try again in 1s") }) {
			w.violation("P5: the log's time is not about to be set back, two minutes after the clocks were right again: %s", w.timeAdvice())
			return ""
		}
		alone := w.member(s.Who)
		w.cutOff(alone)
		w.running.Go(func() {
			w.sleep(7 * time.Second)
			w.join(alone)
		})
	}
	begun := time.Now()
	if !w.await(within, func() bool { return w.logIn("after", time.Minute) != "" }) {
		w.violation("P5: no token is issued %v after the clocks were right again: %s", within, w.timeAdvice())
		return ""
	}
	w.checkLogin(before, true)
	w.checkRefresh(dormant, true, "that was dormant while the clocks were wrong")
	if meanwhile != "" && s.By > 0 {
		w.checkLogin(meanwhile, false)
	}
	return fmt.Sprintf("tokens were issued again after %v", time.Since(begun))
}

// timeAdvice returns what the leader's status says of the time.
func (w *World) timeAdvice() string {
	leader := w.leader()
	if leader == nil {
		return "there is no leader"
	}
	ctx, cancel := bounded(time.Second)
	defer cancel()
	res, _, err := direct(ctx, leader, func(ctx context.Context, n *node.Node) (*v1.StatusResponse, error) {
		return n.Services.Cluster.Status(ctx, &v1.StatusRequest{})
	})
	if err != nil {
		return err.Error()
	}
	return res.GetClock().GetAdvice()
}

// logIn returns a token for a user who is not one of the callers; empty if none is issued.
func (w *World) logIn(user string, ttl time.Duration) string {
	leader := w.leader()
	if leader == nil {
		return ""
	}
	ctx, cancel := bounded(time.Second)
	defer cancel()
	res, _, err := direct(ctx, leader, func(ctx context.Context, n *node.Node) (*v1.IssueResponse, error) {
		return n.Services.Tokens.Issue(as(ctx), &v1.IssueRequest{User: user, Ttl: durationpb.New(ttl)})
	})
	if err != nil {
		return ""
	}
	return res.GetToken()
}

// checkLogin checks that all members that can judge the token find it valid, or that none does.
func (w *World) checkLogin(token string, valid bool) {
	for _, m := range w.members {
		ctx, cancel := bounded(time.Second)
		res, process, err := direct(ctx, m, func(ctx context.Context, n *node.Node) (*v1.VerifyResponse, error) {
			return n.Services.Tokens.Verify(ctx, &v1.VerifyRequest{Token: token})
		})
		cancel()
		if err == nil && res.GetValid() != valid {
			w.violation("P5: after the clocks were wrong, %s says of a token that should be valid=%v: %v", process, valid, res)
		}
	}
}
