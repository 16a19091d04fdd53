package cluster_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/softkey"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
	"github.com/keyquorum/keyquorum/test/internal/madeup"
)

const tokenURL = "https://shop.example/token"

// laptop is ada's browser, with a key.
type laptop struct {
	*testing.T
	app   *rpcclient.Client
	key   *softkey.Key
	login *v1.LoginResponse
	id    string
}

// newLaptop logs in, and is offered a binding.
func newLaptop(t *testing.T, app *rpcclient.Client) *laptop {
	t.Helper()
	login, err := app.Login(t.Context(), &v1.LoginRequest{User: "ada", OfferBinding: true})
	if err != nil || login.BindingChallenge == nil {
		t.Fatalf("%v, %v", err, login.GetWarnings())
	}
	return &laptop{T: t, app: app, key: softkey.New(), login: login}
}

func (l *laptop) registerWith(key *softkey.Key, challenge string) error {
	res, err := l.app.RegisterUnproven(l.Context(), &v1.RegisterRequest{Proof: key.Registration(challenge)})
	if err == nil {
		l.id = res.GetDeviceId()
	}
	return err
}

// bind registers, and refreshes once.
func (l *laptop) bind() *laptop {
	l.Helper()
	l.want(nil, l.registerWith(l.key, l.login.GetBindingChallenge()))
	l.want(nil, l.prove(l.key.Proof(l.challenge())))
	return l
}

func (l *laptop) challenge() string {
	l.Helper()
	time.Sleep(time.Second) // any node has the last refresh
	res, err := l.app.ChallengeUnproven(l.Context(), &v1.ChallengeRequest{Token: l.id})
	l.want(nil, err)
	return res.GetChallenge()
}

func (l *laptop) prove(proof string) error {
	_, err := l.app.RefreshBoundUnproven(l.Context(), &v1.RefreshBoundRequest{Token: l.id, Proof: proof})
	return err
}

func (l *laptop) refresh(token string) error {
	_, err := l.app.RefreshUnproven(l.Context(), &v1.RefreshRequest{RefreshToken: token})
	return err
}

func (l *laptop) want(want, got error) {
	l.Helper()
	if !errors.Is(got, want) {
		l.Fatalf("got %v, want %v", got, want)
	}
}

// nonceOf returns the new challenge in the refusal of a stale proof.
func nonceOf(t *testing.T, err error) string {
	t.Helper()
	e, ok := errors.AsType[*rpcclient.Error](err)
	if !ok || !errors.Is(err, rpcclient.ErrStaleProof) || e.Challenge == "" {
		t.Fatalf("got %v, want a new challenge", err)
	}
	return e.Challenge
}

// onEachPath runs a test with a client that finds the leader, and with one that knows only a follower.
func onEachPath(t *testing.T, test func(*testing.T, *cluster.Cluster, *rpcclient.Client)) {
	t.Helper()
	for _, path := range []string{"leader", "follower"} {
		t.Run(path, func(t *testing.T) {
			in(t, func(t *testing.T) {
				c := cluster.New(t, 3, cluster.Options{})
				app := application(t, c)
				if path == "follower" {
					var err error
					app, err = rpcclient.New([]string{c.Follower().Host}, rpcclient.WithoutDiscovery(), rpcclient.WithDialer(c.Net.Dialer("app")))
					if err != nil {
						t.Fatal(err)
					}
					t.Cleanup(app.Close)
				}
				test(t, c, app)
			})
		})
	}
}

func TestNothingThatABrowserSentRefreshesItsBoundSession(t *testing.T) {
	onEachPath(t, func(t *testing.T, c *cluster.Cluster, app *rpcclient.Client) {
		l, thief := newLaptop(t, app), softkey.New()
		l.want(nil, l.registerWith(l.key, l.login.GetBindingChallenge()))
		l.want(nil, l.refresh(l.login.GetRefreshToken())) // the response to the registration may be lost
		if got := adasSessions(t, c.Leader())[0].GetBinding(); got != v1.Session_REGISTERED {
			t.Errorf("the session is %v", got)
		}
		used := l.key.Proof(l.challenge())
		l.want(nil, l.prove(used))
		c.AwaitAgreed()
		before := c.Leader().View().Revision()
		for range 2 { // the second time, the client screens
			l.want(rpcclient.ErrNoProof, l.refresh(l.login.GetRefreshToken()))
			l.want(rpcclient.ErrConflict, l.refresh(l.id))
			l.want(rpcclient.ErrConflict, l.refresh("kqr_"+l.id[4:]))
			l.want(rpcclient.ErrWrongProof, l.registerWith(thief, l.login.GetBindingChallenge()))
			l.want(rpcclient.ErrConflict, l.registerWith(thief, l.id))
			l.want(rpcclient.ErrWrongProof, l.prove(thief.Proof(nonceOf(t, l.prove(used)))))
			l.want(rpcclient.ErrWrongProof, l.prove(thief.Registration(nonceOf(t, l.prove(used)))))
			l.want(rpcclient.ErrWrongProof, l.prove("a.b.c"))
			nonceOf(t, l.prove(l.key.Registration(l.login.GetBindingChallenge())))
			_, err := app.RefreshBoundUnproven(t.Context(), &v1.RefreshBoundRequest{
				Token: l.login.GetRefreshToken(), Proof: thief.DPoP("POST", tokenURL, nonceOf(t, l.prove(used))), Method: "POST", Url: tokenURL,
			})
			l.want(rpcclient.ErrWrongProof, err)
			if res, err := app.RevokeUnproven(t.Context(), &v1.RevokeRequest{Token: &l.id}); err != nil || res.GetSessions() != 0 {
				t.Fatalf("the device id logs out: %v, %v", res, err)
			}
		}
		if c.Leader().View().Revision() != before {
			t.Error("a refusal has changed the state")
		}
		l.want(nil, l.prove(l.key.Proof(l.challenge())))
		if res, err := app.RevokeUnproven(t.Context(), &v1.RevokeRequest{Token: &l.login.RefreshToken}); err != nil || res.GetSessions() != 1 {
			t.Fatalf("the refresh token does not log out: %v, %v", res, err)
		}
		l.want(rpcclient.ErrConflict, l.prove(used))
		_, err := app.ChallengeUnproven(t.Context(), &v1.ChallengeRequest{Token: l.id})
		l.want(rpcclient.ErrConflict, err)
	})
}

func TestABoundSessionOutlastsItsChallengesKeysAndLeader(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		l := newLaptop(t, application(t, c)).bind()
		old := l.key.Proof(l.challenge())
		time.Sleep(fsm.ChallengeTime + time.Second)
		fresh := nonceOf(t, l.prove(old))
		if _, err := setRole(cluster.As(t.Context()), c.Leader(), "", "admin"); err != nil {
			t.Fatal(err)
		}
		c.Kill(c.Leader())
		c.AwaitSettled()
		res, err := l.app.RefreshBoundUnproven(t.Context(), &v1.RefreshBoundRequest{Token: l.id, Proof: l.key.Proof(fresh)})
		l.want(nil, err)
		verdict, err := l.app.Verify(t.Context(), &v1.VerifyRequest{Token: res.GetToken()})
		l.want(nil, err)
		if began := l.login.GetIssuedAt().GetSeconds(); !verdict.GetBound() || !res.GetBound() || res.RefreshToken != nil ||
			verdict.GetLoggedInAt().GetSeconds() != began || res.GetLoggedInAt().GetSeconds() != began ||
			verdict.GetClaims().AsMap()["role"] != "admin" {
			t.Errorf("the verdict is %v", verdict)
		}
	})
}

func TestAProofDoesNotWorkAgainAfterARecovery(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		l := newLaptop(t, application(t, c)).bind()
		backup, used := restorationOf(t, c), l.key.Proof(l.challenge())
		l.want(nil, l.prove(used))
		replay{T: t, c: c}.restore(backup)
		l.app = application(t, c)
		l.want(rpcclient.ErrNoProof, l.refresh(l.login.GetRefreshToken()))
		l.want(nil, l.prove(l.key.Proof(nonceOf(t, l.prove(used)))))
	})
}

// Malware that can use the key for a moment must not be able to stock up on proofs.
func TestNoProofCanBeSignedInAdvance(t *testing.T) {
	onEachPath(t, func(t *testing.T, _ *cluster.Cluster, app *rpcclient.Client) {
		l := newLaptop(t, app).bind()
		challenge := l.challenge()
		next := l.key.Proof(strings.Replace(challenge, ".1.", ".2.", 1))
		l.want(nil, l.prove(l.key.Proof(challenge)))
		if fresh := l.challenge(); !strings.Contains(fresh, ".2.") {
			t.Errorf("the test has guessed the wrong number for the challenge %s", fresh)
		}
		nonceOf(t, l.prove(next))
	})
}

func TestAnAppIsBoundFromItsLogin(t *testing.T) {
	onEachPath(t, func(t *testing.T, _ *cluster.Cluster, app *rpcclient.Client) {
		l := &laptop{T: t, app: app, key: softkey.New()}
		login, err := app.Login(t.Context(), &v1.LoginRequest{User: "ada", DpopJkt: new(l.key.Thumbprint())})
		l.want(nil, err)
		send := func(token, proof string) error {
			_, err := app.RefreshBoundUnproven(t.Context(), &v1.RefreshBoundRequest{Token: token, Proof: proof, Method: "POST", Url: tokenURL})
			return err
		}
		token := login.GetRefreshToken()
		l.want(rpcclient.ErrNoProof, l.refresh(token))
		nonce := nonceOf(t, send(token, l.key.DPoP("POST", tokenURL, "")))
		l.want(rpcclient.ErrWrongProof, send(token, softkey.New().DPoP("POST", tokenURL, nonce)))
		l.want(rpcclient.ErrWrongProof, send(token, l.key.DPoP("GET", tokenURL, nonce)))
		l.want(rpcclient.ErrWrongProof, send(token, l.key.DPoP("POST", tokenURL+"s", nonce)))
		l.want(rpcclient.ErrWrongProof, send(token, l.key.Proof(nonce)))
		proof := l.key.DPoP("POST", tokenURL, nonce)
		l.want(nil, send(token, proof))
		time.Sleep(time.Second)
		l.want(nil, send(token, l.key.DPoP("POST", tokenURL, nonceOf(t, send(token, proof))))) // as after a lost response

		unbound := newLaptop(t, app).login.GetRefreshToken()
		l.want(nil, send(unbound, l.key.DPoP("POST", tokenURL, "")))
	})
}

func TestTheClientLogsAnAppInAgainIfAResponseIsLost(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		lost := false
		app := application(t, c, rpcclient.WithWrapper(func(next http.RoundTripper) http.RoundTripper {
			return roundTrip(func(r *http.Request) (*http.Response, error) {
				res, err := next.RoundTrip(r)
				if err == nil && !lost && strings.HasSuffix(r.URL.Path, "/Login") {
					lost = true
					return nil, errors.Join(errors.New("lost"), res.Body.Close())
				}
				return res, err
			})
		}))
		login, err := app.Login(t.Context(), &v1.LoginRequest{User: "ada", DpopJkt: new(softkey.New().Thumbprint())})
		if all := adasSessions(t, c.Leader()); err != nil || !lost || len(all) != 1 || all[0].GetBinding() != v1.Session_BOUND || !login.GetBound() {
			t.Errorf("%v, with the sessions %v", err, all)
		}
	})
}

func TestBindingIsOfferedOnlyWhereItCanWork(t *testing.T) {
	in(t, func(t *testing.T) {
		app := application(t, cluster.New(t, 1, cluster.Options{}))
		short, err := app.Login(t.Context(), &v1.LoginRequest{User: "ada", OfferBinding: true, Ttl: durationpb.New(299 * time.Second)})
		if err != nil || short.BindingChallenge != nil || !strings.Contains(strings.Join(short.GetWarnings(), ""), "raise ttl") {
			t.Errorf("with short tokens: %v, %q", err, short.GetWarnings())
		}
		if plain, err := app.Login(t.Context(), &v1.LoginRequest{User: "ada"}); err != nil || plain.BindingChallenge != nil {
			t.Errorf("a challenge that nobody asked for: %v", err)
		}
		for _, bad := range []string{"", "abc", softkey.New().Thumbprint() + "="} {
			if _, err := app.Login(t.Context(), &v1.LoginRequest{User: "ada", DpopJkt: &bad}); !errors.Is(err, rpcclient.ErrInvalidArgument) {
				t.Errorf("the thumbprint %q: %v", bad, err)
			}
		}
		l := newLaptop(t, app)
		time.Sleep(fsm.RegistrationTime + time.Second)
		l.want(rpcclient.ErrWrongProof, l.registerWith(l.key, l.login.GetBindingChallenge()))
		l.want(nil, l.refresh(l.login.GetRefreshToken()))
	})
}

func TestAThiefCannotUseUpTheBudgetOfABoundSession(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{Settings: &v1.Settings{RefreshesPerMinute: new(uint32(10))}})
		l, thief := newLaptop(t, application(t, c)).bind(), softkey.New()
		forged := &v1.RefreshBoundRequest{Token: l.id, Proof: thief.Proof(l.challenge())}
		for range 20 { // past the client, which would screen them
			_, err := l.app.Refresh(t.Context(), &v1.RefreshRequest{RefreshToken: l.login.GetRefreshToken()})
			l.want(rpcclient.ErrNoProof, err)
			_, err = l.app.RefreshBound(t.Context(), forged)
			l.want(rpcclient.ErrWrongProof, err)
		}
		proof, served := l.key.Proof(l.challenge()), 0
		for ; served < 20 && l.prove(proof) == nil; served++ {
			proof = l.key.Proof(nonceOf(t, l.prove(proof)))
		}
		if served < 8 || !rpcclient.IsOverBudget(l.prove(proof)) {
			t.Errorf("the owner got %d refreshes of 10", served)
		}
	})
}

func TestAFloodOfMadeUpProofsStaysAwayFromTheLeader(t *testing.T) {
	thief := softkey.New()
	for name, forge := range map[string]func(l *laptop) func() error{
		"another key": func(l *laptop) func() error {
			proof := thief.Proof(l.challenge())
			return func() error { return l.prove(proof) }
		},
		"no challenge": func(l *laptop) func() error {
			proof := thief.Proof("")
			return func() error { return l.prove(proof) }
		},
		"a replay": func(l *laptop) func() error {
			proof := l.key.Proof(l.challenge())
			l.want(nil, l.prove(proof))
			return func() error { return l.prove(proof) }
		},
		"a registration": func(l *laptop) func() error {
			req := &v1.RegisterRequest{Proof: thief.Registration("kqc_" + madeup.Refresh(madeup.Future)[4:])}
			return func() error { _, err := l.app.RegisterUnproven(l.Context(), req); return err }
		},
		"a copied refresh token": func(l *laptop) func() error {
			return func() error { return l.refresh(l.login.GetRefreshToken()) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T) {
				s := newSite(t)
				s.putNodesApart(screeningDistance)
				l := newLaptop(t, application(t, s.c, rpcclient.WithStreams())).bind()
				send := forge(l)
				time.Sleep(time.Second)
				earlier := s.served(s.c.Leader())
				if wrong := s.flood(func(*site) bool {
					err := send()
					return err != nil && !errors.Is(err, rpcclient.ErrUnavailable)
				}); wrong > 0 {
					t.Errorf("%d made-up proofs were not simply refused", wrong)
				}
				reached := -2 * floodUsers
				for _, method := range []string{"Register", "RefreshBound", "Refresh", "Revoke", "Screen", "forwarded"} {
					reached += s.served(s.c.Leader())[method] - earlier[method]
				}
				if reached > 32 { // as for made-up tokens
					t.Errorf("%d of them reached the leader", reached)
				}
				l.want(nil, l.prove(l.key.Proof(l.challenge())))
			})
		})
	}
}
