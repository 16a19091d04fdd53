//go:build linux

package compare

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/redis/rueidis"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// verifier verifies its side's token of a session, and checks that it names the session's user.
type verifier interface{ verify(s *session) error }

type ourVerifier struct{ *client.Client }

func (o ourVerifier) verify(s *session) error {
	v, err := o.Verify(background, s.ours)
	switch {
	case err == nil:
		return s.belongsTo(v.User)
	case errors.Is(err, client.ErrInvalidToken):
		return errors.Join(errWrong, err)
	}
	return err
}

func (s *session) belongsTo(user string) error {
	if user != s.user {
		return fmt.Errorf("%w: the token of %s was accepted for %s", errWrong, s.user, strings.Clone(user))
	}
	return nil
}

func inOrder(v verifier, all []session) call {
	return func(i int) error { return v.verify(&all[i]) }
}

func atRandom(v verifier, all []session) call {
	return func(int) error { return v.verify(&all[rand.IntN(len(all))]) }
}

// refusesForgery checks that v looks at signatures: it gets a token with that of another session.
func (s *site) refusesForgery(v verifier) {
	forge := func(token, other string) string {
		return token[:strings.LastIndexByte(token, '.')] + other[strings.LastIndexByte(other, '.'):]
	}
	a, b := s.sessions[0], s.sessions[1]
	forged := session{user: a.user, ours: forge(a.ours, b.ours), peers: forge(a.peers, b.peers)}
	s.run(load{1, 1, unlimited}, func(int) error {
		switch err := v.verify(&forged); {
		case err == nil:
			return fmt.Errorf("%w: %T accepts a forged token", errWrong, v)
		case errors.Is(err, client.ErrInvalidToken), errors.Is(err, jwt.ErrTokenSignatureInvalid):
			return nil
		default:
			return err
		}
	})
}

// warmUpTokens is how many tokens a client verifies to get its connections.
const warmUpTokens = 64

// leased returns a new client that has connections and a lease, and has seen no tokens but the first warmUpTokens.
func (s *site) leased() ourVerifier {
	kq := ourVerifier{s.newClient()}
	testkit.Await(s.t, "the client to use its cache", func() bool {
		s.run(load{warmUpTokens, warmUpTokens, unlimited}, inOrder(kq, s.sessions))
		return kq.Stats().Hits > 0
	})
	return kq
}

// fillCache verifies tokens until all are cached. A verdict is not always kept the first time, and a cache that is too
// small never gets warm.
func (s *site) fillCache(kq ourVerifier, all []session) {
	for missed, end := true, time.Now().Add(*warmTime); missed && time.Now().Before(end); {
		before := kq.Stats().Misses
		s.run(load{256, len(all), time.Until(end)}, inOrder(kq, all))
		missed = kq.Stats().Misses > before
	}
}

// inUse measures verifications of tokens, chosen at random, that both clients have seen.
func (s *site) inUse(n int) []result {
	const callers = 64
	all := s.grow(n)
	kq := s.leased()
	defer kq.Close()
	peer := redisVerifier{s.connect(s.redis, rueidis.ClientOption{CacheSizeEachConn: 1<<20 + n<<12}), true}
	defer peer.Close()
	s.run(load{256, n, unlimited}, inOrder(peer, all))
	s.fillCache(kq, all)

	before, commands := kq.Stats(), s.redisGets()
	our, their := s.byTurns(load{callers, unlimited, *turnTime}, always(atRandom(kq, all)), always(atRandom(peer, all)))
	after := kq.Stats()
	hits, misses := float64(after.Hits-before.Hits), float64(after.Misses-before.Misses)
	s.t.Logf("Keyquorum answered %.2f%% from its cache", 100*hits/(hits+misses))
	if missed := s.redisGets() - commands; missed > 0 && !*patient {
		s.t.Fatalf("rueidis asked Redis %d times: the comparison needs a cache that holds all keys", missed)
	}
	s.refusesForgery(kq)
	s.refusesForgery(peer)
	return []result{{
		what: fmt.Sprintf("Verify, %s tokens in use, %s", grouped(n), callersText(callers)),
		peer: "rueidis with its cache", ours: our, theirs: their, showAllocations: true,
	}}
}

// redisGets returns how often Redis was asked for a key that it has.
func (s *site) redisGets() (n int) {
	c := s.redis.writer
	s.run(load{1, 1, unlimited}, func(int) error {
		info, err := c.Do(background, c.B().Info().Section("stats").Build()).ToString()
		if err == nil {
			_, rest, _ := strings.Cut(info, "keyspace_hits:")
			_, err = fmt.Sscan(rest, &n)
		}
		return err
	})
	return n
}

// pipelines are setups of rueidis. Which is fastest depends on the callers and the machine.
var pipelines = []rueidis.ClientOption{
	{DisableCache: true},
	{DisableCache: true, PipelineMultiplex: -1},
	{DisableCache: true, PipelineMultiplex: -1, MaxFlushDelay: 20 * time.Microsecond},
}

// unseen measures first verifications. In each turn, a new Keyquorum client sees each token at most once.
func (s *site) unseen(callers, n int) []result {
	all := s.grow(n)[warmUpTokens:]
	var peers []side
	for _, option := range pipelines {
		if callers == 1 && option.MaxFlushDelay > 0 {
			continue // nobody would join the call that waits
		}
		peer := redisVerifier{s.connect(s.redis, option), false}
		defer peer.Close() //nolint:gocritic,revive // all are in use until the row ends
		s.refusesForgery(peer)
		peers = append(peers, always(inOrder(peer, all)))
	}
	var kq ourVerifier
	var hits uint64
	retire := func() {
		if kq.Client == nil {
			return
		}
		if cached := kq.Stats().Hits - hits; cached > 0 {
			s.t.Fatalf("%d tokens that should be unseen were in the cache", cached)
		}
		s.refusesForgery(kq)
		kq.Close()
	}
	our, their := s.byTurns(load{callers, len(all), *turnTime}, func() call {
		retire()
		kq = s.leased()
		hits = kq.Stats().Hits
		return inOrder(kq, all)
	}, peers...)
	retire()
	return []result{{
		what: "Verify, unseen tokens, " + callersText(callers), peer: "rueidis, pipelined", ours: our, theirs: their,
	}}
}

// memory measures by how much each session has grown the resident memory of each node, right after the last login.
func (s *site) memory(n int) []result {
	s.grow(n)
	res := result{what: fmt.Sprintf("Resident memory per session and node, %s sessions", grouped(n)), peer: "Redis, signing keys only", cost: "B"}
	for i, node := range s.cluster.Nodes {
		res.ours.figures = append(res.ours.figures, (resident(s.t, node.PID())-s.empty[i])/float64(n))
	}
	res.theirs.figures = sample{(resident(s.t, s.redis.pid) - s.redis.empty) / float64(n)}
	return []result{res}
}

func callersText(n int) string {
	if n == 1 {
		return "1 caller"
	}
	return fmt.Sprintf("%d callers", n)
}
