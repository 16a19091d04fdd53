package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"sync"

	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// logOut ends one session, or all of a user's. The form has to say which: a missing field must not end them all.
func (c *Console) logOut(v *visit) {
	form := v.r.PostForm
	req := &v1.RevokeRequest{User: form.Get("user")}
	switch session := form.Get("session"); {
	case form.Has("session") == form.Has("all"):
		http.Error(v.w, `The form needs either "session" or "all".`, http.StatusBadRequest)
		return
	case session != "":
		req.Session = &session
	default:
		req.Unnamed = form.Has("session")
	}
	timeout := max(v.cluster.timeout, rpcclient.DefaultRevocationTimeout) // it waits for nodes that are cut off
	if v.cluster.leaderless() {
		timeout = v.cluster.timeout
	}
	res, err := ask(v.r.Context(), v.cluster, timeout,
		func(ctx context.Context, node *rpcclient.Client) (*v1.RevokeResponse, error) {
			return node.Revoke(ctx, req)
		})
	redirect(v.w, "user?"+url.Values{"name": {req.GetUser()}, "notice": {c.notices.add(outcomeOf(res, err))}}.Encode())
}

func outcomeOf(res *v1.RevokeResponse, err error) *note {
	switch {
	case errors.Is(err, rpcclient.ErrOutcomeUnknown):
		return &note{Bad, "The logout is not confirmed, so nodes may still accept the tokens. Repeat it: " + reasonOf(err)}
	case isUnanswered(err):
		return &note{Bad, "Nobody was logged out. Repeat it when the cluster accepts writes: " + reasonOf(err)}
	case err != nil:
		return problemOf(err, "A logout", identity.Revoker)
	case res.GetSessions() == 0:
		return &note{Warning, "No session ended: " + res.GetNote()}
	}
	f, ended := res.GetFinality(), "1 session"
	if res.GetSessions() > 1 {
		ended = fmt.Sprintf("%d sessions", res.GetSessions())
	}
	text := fmt.Sprintf("Logged out: %s ended. Applied by %d of %d nodes in %d ms.", ended,
		f.GetAppliedNodes(), f.GetAppliedNodes()+f.GetExpiredNodes(), f.GetTook().AsDuration().Milliseconds())
	if f.GetExpiredNodes() > 0 {
		text += " The others do not verify until they have it."
	}
	if f.GetWaitedFor() != "" {
		text += " It waited for " + f.GetWaitedFor() + "."
	}
	return &note{Good, text}
}

// notices keeps the results of the last logouts for the pages that follow them, so that a reload repeats no logout and
// a URL cannot supply the text.
type notices struct {
	mu    sync.Mutex
	added int
	ring  [16]*note
}

func (n *notices) add(result *note) (id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.added++
	n.ring[n.added%len(n.ring)] = result
	return strconv.Itoa(n.added)
}

// get returns nil for an unknown id.
func (n *notices) get(id string) *note {
	n.mu.Lock()
	defer n.mu.Unlock()
	i, err := strconv.Atoi(id)
	if err != nil || i < 1 || i > n.added || i <= n.added-len(n.ring) {
		return nil
	}
	return n.ring[i%len(n.ring)]
}
