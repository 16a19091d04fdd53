package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/token"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/judge"
)

const (
	// boundPrefix begins the names of the users whose sessions are bound to a device.
	boundPrefix = "bound-"
	// boundTTL is the shortest life of tokens with which a node offers binding. It outlasts the faults, so devices drop their tokens
	// in place of waiting.
	boundTTL = 5 * time.Minute
	// boundPause is the mean time between two visits of a device, and boundTimeout limits each request.
	boundPause, boundTimeout = 600 * time.Millisecond, 2 * time.Second
	// One in lossOdds of a device's requests and responses is lost.
	lossOdds = 12
)

// BindingCounts counts events of bound sessions and their thieves, by name.
type BindingCounts map[string]int

// bindings has the devices of a world, by user. No user has two devices or logs in twice.
type bindings struct {
	mu      sync.Mutex
	devices map[string]*boundDevice
	// kept are bound, and stay logged in after the faults.
	kept   []*boundDevice
	counts BindingCounts
}

// deviceClient is the software on a device: a *boundBrowser or a *boundApp.
type deviceClient interface {
	// logIn reports whether the device has got a session.
	logIn() bool
	// visit gets a new access token, and reports whether the device can go on.
	visit() bool
}

// boundDevice is a device with a key. It records what its owner and its thief get, for judge.CheckBinding.
type boundDevice struct {
	world   *World
	user    string
	key     *softkey.Key
	members *anyMember
	began   time.Time
	// until ends all requests.
	until time.Time
	// dpop is set for an app.
	dpop bool
	// racing counts the thief's requests that are under way.
	racing sync.WaitGroup
	// spare is a proof that was signed at the last check of the healed cluster, and not sent.
	spare *v1.RefreshBoundRequest

	mu  sync.Mutex
	rng *rand.Rand
	// events counts the proofs that were signed, and the requests.
	events int64
	signed map[string]signature
	grants []judge.Grant
	// firstKey is the id of the key of the login's token.
	firstKey string
	loot     loot
}

// signature says when a good proof was signed.
type signature struct {
	event int64
	at    time.Time
}

func (w *World) newBoundDevice(name string, dpop bool, until time.Time) *boundDevice {
	user := boundPrefix + name
	d := &boundDevice{
		world: w, user: user, key: softkey.FromSeed(fmt.Append(nil, w.seed, user)), members: w.anyMember(user), began: time.Now(),
		until: until, dpop: dpop, rng: w.random(user), signed: make(map[string]signature),
	}
	w.bindings.mu.Lock()
	defer w.bindings.mu.Unlock()
	w.bindings.devices[user] = d
	return d
}

// useBoundDevices has one browser or app after another log in and refresh while it is robbed, until the given time.
func (w *World) useBoundDevices(dpop bool, until time.Time) {
	for i := 0; time.Now().Before(until); i++ {
		if dpop {
			d := w.newBoundDevice(fmt.Sprint("app-", i), true, until)
			d.live(&boundApp{boundDevice: d})
		} else {
			d := w.newBoundDevice(fmt.Sprint("browser-", i), false, until)
			d.live(&boundBrowser{boundDevice: d, jar: make(map[string]storedCookie)})
		}
	}
}

// live takes a device from its login to its last visit. Half of the devices then log out.
func (d *boundDevice) live(c deviceClient) {
	defer d.racing.Wait()
	if !d.pause() || !c.logIn() {
		return
	}
	for visits := 3 + d.draw(4); visits > 0 && d.pause(); visits-- {
		if d.rob(); !c.visit() {
			break
		}
	}
	if d.rob(); !d.isBound() {
		return
	}
	if d.draw(2) == 0 && time.Now().Before(d.until) {
		d.logOut()
		return
	}
	b := &d.world.bindings
	b.mu.Lock()
	defer b.mu.Unlock()
	b.kept = append(b.kept[max(0, len(b.kept)-3):], d)
}

// pause waits for a random time, and reports whether any time is left.
func (d *boundDevice) pause() bool {
	time.Sleep(min(boundPause/100*time.Duration(1+d.draw(200)), time.Until(d.until)))
	return time.Now().Before(d.until)
}

func (d *boundDevice) bounded() (context.Context, context.CancelFunc) {
	return bounded(min(boundTimeout, time.Until(d.until)))
}

func (d *boundDevice) draw(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rng.IntN(n)
}

// loses reports whether a message between the device and an application is lost.
func (d *boundDevice) loses(what string) bool {
	lost := d.draw(lossOdds) == 0
	if lost {
		d.count("lost " + what)
	}
	return lost
}

func (d *boundDevice) count(event string) {
	b := &d.world.bindings
	b.mu.Lock()
	defer b.mu.Unlock()
	b.counts[event]++
}

// application returns the process of a random application; nil if that takes no requests.
func (d *boundDevice) application() *process {
	return d.world.apps[d.draw(len(d.world.apps))].running()
}

// sign returns a request with a good proof. The thief can use it from now on.
func (d *boundDevice) sign(challenge string) *v1.RefreshBoundRequest {
	req := d.request(d.key, challenge)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.events++
	if _, again := d.signed[req.GetProof()]; !again {
		d.signed[req.GetProof()] = signature{d.events, time.Now()}
	}
	d.loot.proofs = append(d.loot.proofs, req)
	return req
}

// request returns the device's kind of request, with a proof by the key.
func (d *boundDevice) request(key *softkey.Key, challenge string) *v1.RefreshBoundRequest {
	if l := d.stolen(); !d.dpop {
		return &v1.RefreshBoundRequest{Token: l.deviceID, Proof: key.Proof(challenge)}
	}
	return d.dpopRequest(key.DPoP(tokenMethod, tokenURL, challenge))
}

// sending is called before each request that could get an access token. Pass that token, or none, to the result.
func (d *boundDevice) sending(request, proof string) (got func(accessToken string)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.events++
	g := judge.Grant{Request: fmt.Sprintf("%s at %v", request, d.world.at()), Login: strings.HasSuffix(request, "login"), Sent: d.events}
	if s, good := d.signed[proof]; good {
		g.Signed, g.Age = s.event, time.Since(s.at)
	}
	return func(accessToken string) {
		claimed, ok := token.ParseUnverified(accessToken)
		if !ok {
			return
		}
		d.count("tokens for " + request)
		d.mu.Lock()
		defer d.mu.Unlock()
		g.TokenID = claimed.ID
		if d.grants = append(d.grants, g); request == ownersLogin {
			d.firstKey = claimed.KeyID
		}
	}
}

const ownersLogin = "the owner's login"

// isBound reports whether anybody has seen that the session is bound.
func (d *boundDevice) isBound() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, g := range d.grants {
		if d.dpop || g.Signed != 0 {
			return true
		}
	}
	return false
}

// out notes that the owner was told to log in again. Only a RevokeEverybody excuses that.
func (d *boundDevice) out(format string, args ...any) {
	d.mu.Lock()
	login := &v1.LoginResponse{KeyId: d.firstKey}
	d.mu.Unlock()
	d.world.suspect(login, d.began, "P13: %s was logged out: %s", d.user, fmt.Sprintf(format, args...))
}

// logOut checks that the key is of no use after a logout.
func (d *boundDevice) logOut() {
	ctx, cancel := d.bounded()
	defer cancel()
	challenge := d.challenge(ctx)
	if _, err := d.members.Revoke(ctx, &v1.RevokeRequest{User: d.user}); err != nil || challenge == "" {
		return
	}
	d.count("logouts")
	if d.refreshAt(ctx, d.members.pick(), "a proof after the logout", d.sign(challenge)) == nil {
		d.world.violation("P2: %s refreshes with a proof after a logout", d.user)
	}
}

// checkKeptDevices checks that the healed cluster accepts the owners' proofs. Before that, the thief sends a proof from the check before.
// Its challenge is unused, but too old if there were outages since.
func (w *World) checkKeptDevices() {
	for _, d := range w.bindings.kept {
		ctx, cancel := bounded(boundTimeout)
		if d.spare != nil {
			d.count("proofs that were held back")
			_ = d.refreshAt(ctx, d.members.pick(), "a proof that was held back", d.spare)
		}
		d.prove(ctx, w.member(leaderTarget))
		if challenge := d.challengeAt(ctx, w.member(leaderTarget)); challenge != "" {
			d.spare = d.sign(challenge)
		}
		cancel()
	}
}

// prove refreshes at a member while the thief is idle, and reports whether that has succeeded.
func (d *boundDevice) prove(ctx context.Context, m *member) bool {
	res, err := callDevices(ctx, m, deviceService.Challenge, &v1.ChallengeRequest{Token: d.stolen().locator()})
	if err == nil {
		err = d.refreshAt(ctx, m, "the owner's proof", d.sign(res.GetChallenge()))
	}
	d.checkRefusal(err)
	return err == nil
}

// checkRefusal checks the answer to a good proof. It returns the new challenge if there is one, and false if the session has ended.
func (d *boundDevice) checkRefusal(err error) (challenge string, alive bool) {
	switch refusal := proofRequired(err); {
	case refusal == nil && isEnd(err):
		d.out("%v", err)
		return "", false
	case refusal == nil:
		return "", true
	case refusal.GetReason() != v1.ProofRequired_STALE || refusal.GetChallenge() == "":
		d.world.violation("P13: a good proof of %s is refused without a new challenge: %v", d.user, err)
		return "", true
	default:
		return refusal.GetChallenge(), true
	}
}

// deviceOf returns the device that a request is about; nil for none.
func (w *World) deviceOf(req proto.Message) *boundDevice {
	w.bindings.mu.Lock()
	defer w.bindings.mu.Unlock()
	if bound, ok := req.(*v1.RefreshBoundRequest); ok && bound.GetToken() != "" {
		for _, d := range w.bindings.devices {
			if l := d.stolen(); bound.GetToken() == l.deviceID || bound.GetToken() == l.refreshToken {
				return d
			}
		}
	}
	return w.bindings.devices[userOf(req)]
}

// arriveLate delivers a late call, and records its token like any other.
func (d *boundDevice) arriveLate(ctx context.Context, req proto.Message, deliver delivery) {
	bound, _ := req.(*v1.RefreshBoundRequest)
	got := d.sending("a late "+strings.ToLower(strings.TrimSuffix(string(req.ProtoReflect().Descriptor().Name()), "Request")), bound.GetProof())
	switch res, _ := deliver(ctx); res := res.(type) {
	case *v1.RefreshBoundResponse:
		got(res.GetTokens().GetToken())
	case interface{ GetToken() string }:
		got(res.GetToken())
	}
}

// checkBindings adds the verdict on P13 to a report.
func (w *World) checkBindings(r *Report) {
	r.Binding = w.bindings.counts
	if w.records == nil {
		return
	}
	for _, d := range w.bindings.devices {
		for _, v := range judge.CheckBinding(judge.Device{User: d.user, Proofs: len(d.signed), Grants: d.grants}, w.records) {
			r.Violations = append(r.Violations, v.String())
		}
	}
}
