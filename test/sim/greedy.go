package sim

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/judge"
)

const (
	// greedLasts is the length of the fault Greedy, and greedLinks the delay of the links if it runs alone. The user then logs
	// in more than once during each commit.
	greedLasts = 4 * time.Second
	greedLinks = 35 * time.Millisecond
	// lowBudget is the setting refreshes-per-minute from then on. The default would take ten times the calls to exceed.
	lowBudget = 60
	// promptly is how long a call may take while the greedy user is the only fault.
	promptly = 2 * time.Second
)

// The rules of the budget. They repeat docs/reference/refresh-tokens.md, so that a change of the product's constants fails the check.
const (
	budgetsPerUser    = 2
	reservePerSession = 3
)

// planGreed gives one seed in eight a greedy user during the faults, and as many one after them, alone.
func (p *Plan) planGreed(seed uint64, opts Options) {
	r := source(seed, "greed")
	drawn, asked := r.IntN(8), opts.asks(Greedy)
	s := Step{Fault: Greedy, For: greedLasts, Who: none, Other: none}
	switch {
	case asked, len(opts.Faults) == 0 && drawn == 0 && p.After.Fault == "":
		s.At, s.By = p.Duration, greedLinks
		p.After = s
	case len(opts.Faults) == 0 && drawn == 1:
		s.At = time.Duration(r.Int64N(int64(p.Duration * 3 / 4)))
		p.Steps = append(p.Steps, s)
	}
}

// greed is one run of the fault Greedy.
type greed struct {
	account
	members *anyMember
	// alone is set if there is no other fault. Only then do calls have to succeed.
	alone bool
	until time.Time
	// loops are the sessions that refresh in a loop. refused counts the refusals of the budget.
	loops   []*device
	refused atomic.Int64
	// bystander is the session of another user.
	bystander *device
	// app has a bound session, and spent is a proof of it that has been used; both are nil in older formats.
	app   *boundDevice
	spent *v1.RefreshBoundRequest
	calls sync.WaitGroup
}

// greedy has one user refresh in a loop, log in 20 times a second while being demoted, and send made-up tokens in another
// user's name. Whatever else happens, nobody is logged out, no made-up token works, and a demotion that has returned holds.
func (w *World) greedy(s Step) string {
	g := &greed{account: account{w, "greedy"}, members: w.anyMember("greedy"), alone: s.By != 0}
	if g.alone {
		g.outlastCrashes()
	}
	if !g.prepare() {
		return ""
	}
	began := time.Now()
	if g.until = began.Add(s.For); g.alone {
		g.calls.Go(func() { w.slow(s) })
	}
	g.every(15*time.Millisecond, g.refreshInLoop)
	g.every(50*time.Millisecond, func(ctx context.Context, i int) { g.logIn(ctx, g.members, fmt.Sprint("login-", i)) })
	g.every(30*time.Millisecond, g.sendMadeUp)
	if g.app != nil {
		g.every(50*time.Millisecond, g.sendBadProofs)
	}
	g.every(400*time.Millisecond, g.standBy)
	w.sleep(s.For / 8)
	g.demote()
	g.calls.Wait()
	if g.alone {
		g.checkRecords(time.Since(began))
	}
	if n := g.refused.Load(); n > 0 {
		return fmt.Sprintf("%d refreshes were over the budget", n)
	}
	return ""
}

// outlastCrashes waits until members that crashed in the faults before no longer delay revocations.
func (g *greed) outlastCrashes() {
	ctx, cancel := bounded(30 * time.Second)
	defer cancel()
	if _, err := g.members.Revoke(ctx, &v1.RevokeRequest{User: "passer-by"}); err != nil {
		g.world.violation("a revocation fails after the faults have ended: %v", err)
	}
}

// prepare lowers the budget if the cluster's format allows it, logs both users in, and reports whether they are.
func (g *greed) prepare() bool {
	w := g.world
	ctx, cancel := bounded(2 * promptly)
	defer cancel()
	_, _ = w.streams.UpdateSettings(ctx, &v1.UpdateSettingsRequest{Settings: &v1.Settings{RefreshesPerMinute: new(uint32(lowBudget))}})
	for i := range 3 {
		if d := g.logIn(ctx, g.members, fmt.Sprint("loop-", i)); d != nil {
			g.loops = append(g.loops, d)
		}
	}
	g.bystander = account{w, "bystander"}.logIn(ctx, g.members, "phone")
	app := &boundApp{boundDevice: w.newBoundDevice("bystander", true, time.Now().Add(promptly))}
	if app.logIn() && app.prove(ctx, w.member(leaderTarget)) {
		g.app, g.spent = app.boundDevice, app.stolen().proofs[0]
	}
	return g.bystander != nil && len(g.loops) > 0
}

// every starts a call at each interval, without waiting for the one before.
func (g *greed) every(interval time.Duration, call func(ctx context.Context, i int)) {
	g.calls.Go(func() {
		for i := 0; time.Now().Before(g.until) && g.world.sleep(interval); i++ {
			g.calls.Go(func() {
				ctx, cancel := bounded(promptly)
				defer cancel()
				call(ctx, i)
			})
		}
	})
}

// refreshInLoop gives the first session half of the calls, so that it reaches its own budget before the user's.
func (g *greed) refreshInLoop(ctx context.Context, i int) {
	if g.refresh(ctx, g.members, g.loops[i%4%len(g.loops)]) == judge.Exhausted {
		g.refused.Add(1)
	}
}

// sendMadeUp sends the bystander's refresh token with another MAC, and sometimes an access token with a future key id.
func (g *greed) sendMadeUp(ctx context.Context, i int) {
	genuine := g.bystander.GetRefreshToken()
	madeUp := fmt.Sprintf("%s%08d%s", genuine[:len(genuine)-12], i, genuine[len(genuine)-4:])
	to := g.world.member(leaderTarget) // the budget is there
	if i%3 == 0 {
		to = g.members.pick()
	}
	if _, err := callLogins(ctx, to, loginService.Refresh, &v1.RefreshRequest{RefreshToken: madeUp}); err == nil {
		g.world.violation("P11: a made-up refresh token works")
	}
	if i%4 == 0 {
		key, _ := fsm.ParseKeyID(g.bystander.GetKeyId())
		req := &v1.VerifyRequest{Token: forge(g.bystander.GetToken(), key)}
		if res, _ := callTokens(ctx, g.members.pick(), tokenService.Verify, req); res.GetValid() {
			g.world.violation("a forged token is valid: %v", res)
		}
	}
}

// sendBadProofs sends the app's refresh token with a spent proof, with a wrong one and with none. Each kind exceeds the budget.
func (g *greed) sendBadProofs(ctx context.Context, _ int) {
	leader := g.world.member(leaderTarget)
	_ = g.app.refreshAt(ctx, leader, "a spent proof", g.spent)
	_ = g.app.refreshAt(ctx, leader, "the thief's own proof", g.app.request(thiefKey, g.app.challengeAt(ctx, leader)))
	g.app.refreshPlainlyAt(ctx, leader, g.spent.GetToken())
}

// standBy makes the calls of other users.
func (g *greed) standBy(ctx context.Context, i int) {
	if outcome := (account{g.world, "bystander"}).refresh(ctx, g.members, g.bystander); outcome != judge.OK && g.alone {
		g.world.violation("greed: the outcome of another user's refresh is %q", outcome)
	}
	if g.app != nil && !g.app.prove(ctx, g.world.member(leaderTarget)) && g.alone {
		g.world.violation("greed: the owner of a bound session cannot refresh")
	}
	user := fmt.Sprint("passer-by-", i)
	login, err := g.members.Login(ctx, &v1.LoginRequest{User: user})
	if err == nil {
		_, err = callTokens(ctx, g.members.pick(), tokenService.Verify, &v1.VerifyRequest{Token: login.GetToken()})
	}
	if err == nil {
		_, err = g.members.Revoke(ctx, &v1.RevokeRequest{User: user})
	}
	if err != nil && g.alone {
		g.world.violation("greed: another user's call fails: %v", err)
	}
}

// demote must succeed while the logins go on. The refreshes that follow show its effect to judge.CheckOverwrites.
func (g *greed) demote() {
	ctx, cancel := bounded(promptly)
	defer cancel()
	must := g.alone && g.world.ordered()
	if err := g.setRole(ctx, "guest"); err != nil && must {
		g.world.violation("greed: a user who keeps logging in is not demoted: %v", err)
	}
}

// checkRecords checks that the refreshes of the given time have left no more audit records than the budget allows.
func (g *greed) checkRecords(took time.Duration) {
	leader := g.world.member(leaderTarget)
	if !g.world.await(promptly, func() bool { return leader.audit.Head() == leader.view().AuditHead() }) {
		g.world.violation("greed: the leader's audit records lag behind its state")
	}
	perMinute := cmp.Or(leader.view().Settings().RefreshesPerMinute, fsm.DefaultRefreshesPerMinute)
	budget := perMinute + int(float64(perMinute)*took.Minutes()) + 1
	issued := make(map[string]int)
	for _, e := range leader.records() {
		if e.Kind == audit.TokenIssued && e.Subject == g.user {
			issued[e.Session]++
		}
	}
	all := 0
	for _, d := range g.loops {
		refreshes := issued[d.GetSession()] - 1 // one is of the login
		if all += refreshes; refreshes > budget {
			g.world.violation("greed: %d refreshes of one session are on record, and its budget is %d", refreshes, budget)
		}
	}
	if most := budgetsPerUser*budget + reservePerSession*len(g.loops); all > most {
		g.world.violation("greed: %d refreshes of one user are on record, and the budget is %d", all, most)
	}
}
