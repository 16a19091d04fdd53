package cluster_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/softkey"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// A browser drops its key when it hears that its session has ended.
func TestALogTimeThatIsAheadEndsNoBoundSession(t *testing.T) {
	in(t, func(t *testing.T) {
		var clocks wrongClocks
		c := cluster.New(t, 3, cluster.Options{Wall: clocks.wall})
		l := &laptop{T: t, app: application(t, c), key: softkey.New()}
		var err error
		l.login, err = l.app.Login(t.Context(), &v1.LoginRequest{User: "ada", OfferBinding: true, Idle: durationpb.New(4 * time.Hour)})
		l.want(nil, err)
		l.bind()
		time.Sleep(10 * time.Second)
		clocks.set(12*time.Hour, c.Members()...)
		time.Sleep(8 * time.Second)
		c.Leader().MustIssue(t, "bob", time.Minute)
		clocks.mend()
		time.Sleep(2 * time.Second)
		l.want(rpcclient.ErrUnavailable, l.prove(l.key.Proof(l.challenge())))
		awaitIssue(t, c)
		l.want(nil, l.prove(l.key.Proof(l.challenge())))
	})
}

func TestNewProofsDoNotLiftThePauseOfAGreedyToken(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSiteWith(t, &v1.Settings{RefreshesPerMinute: new(uint32(10))})
		app, key := application(t, s.c), softkey.New()
		for i := range 100 {
			_, err := app.RefreshBoundUnproven(t.Context(), &v1.RefreshBoundRequest{
				Token: s.ada.RevealRefresh(), Proof: key.DPoP("POST", tokenURL, fmt.Sprint(i)), Method: "POST", Url: tokenURL,
			})
			if err != nil && !rpcclient.IsOverBudget(err) {
				t.Fatal(err)
			}
		}
		if reached := s.served(s.c.Leader())["RefreshBound"]; reached < 10 || reached > 20 {
			t.Errorf("%d of 100 reached the leader, with a budget of 10", reached)
		}
	})
}

func TestLogoutsWithWhatCannotLogOutStayAwayFromTheLeader(t *testing.T) {
	in(t, func(t *testing.T) {
		s := newSite(t)
		l := newLaptop(t, application(t, s.c)).bind()
		for _, text := range []string{l.id, "proof " + s.ada.RevealRefresh() + " a.b.c", "proof " + l.id + " a.b.c"} {
			for range 10 {
				if res, err := l.app.RevokeUnproven(t.Context(), &v1.RevokeRequest{Token: &text}); err != nil || res.GetNote() == "" {
					t.Fatalf("%v, %v", res, err)
				}
			}
		}
		if reached := s.served(s.c.Leader())["Revoke"]; reached > 3 {
			t.Errorf("%d of 30 reached the leader", reached)
		}
	})
}

func TestTheLoserOfTwoRegistrationsIsNotToldThatItsSessionHasEnded(t *testing.T) {
	in(t, func(t *testing.T) {
		l := newLaptop(t, application(t, newSite(t).c))
		results := make(chan error)
		for range 2 {
			go func() {
				_, err := l.app.Register(t.Context(), &v1.RegisterRequest{Proof: softkey.New().Registration(l.login.GetBindingChallenge())})
				results <- err
			}()
		}
		if a, b := <-results, <-results; a != nil && b != nil || !errors.Is(errors.Join(a, b), rpcclient.ErrWrongProof) {
			t.Errorf("got %v and %v, want one wrong proof", a, b)
		}
	})
}
