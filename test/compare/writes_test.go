//go:build linux

package compare

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

const etcdPut = "etcd, a put at the leader"

// againstPuts measures a write against puts that take turns among a number of sessions.
func (s *site) againstPuts(what string, callers, sessions int, write call) []result {
	put := func() call { return s.putAtLeader(sessions) }
	s.warmUp(callers, write, put())
	our, their := s.byTurns(load{callers, unlimited, *turnTime}, always(write), put)
	return []result{{what: what + ", " + callersText(callers), peer: etcdPut, ours: our, theirs: their}}
}

// issuing measures the beginning of sessions with refresh tokens.
func (s *site) issuing(callers int) []result {
	return s.againstPuts("Issue", callers, unlimited, func(int) error {
		_, err := s.logIn(0)
		return err
	})
}

// issuingPlain measures the beginning of sessions without refresh tokens.
func (s *site) issuingPlain(callers int) []result {
	return s.againstPuts("Issue without a refresh token", callers, unlimited, func(int) error {
		n := int(s.issued.Add(1))
		id := [...]string{"laptop", "phone"}[n%2]
		issued, err := s.issuer.Issue(background, userOf(n), nil, client.InSession(id))
		if err == nil && (issued.Session != id || issued.Reveal() == "") {
			err = fmt.Errorf("%w: Issue returned no token for the session %s", errWrong, id)
		}
		return err
	})
}

// refresh returns a new access token, and keeps the refresh token as a device does.
func (s *site) refresh(a *session) (string, error) {
	got, err := s.issuer.Refresh(background, a.refresh)
	if err != nil {
		return "", err
	}
	if got.Session != a.id || got.Reveal() == "" || got.Reveal() == a.ours {
		return "", fmt.Errorf("%w: Refresh returned no new token for a session of %s", errWrong, a.user)
	}
	if next := got.RevealRefresh(); next != "" {
		a.refresh = next
	}
	return got.Reveal(), nil
}

// refreshesWell checks that a refresh gives an access token which is valid for the session's user.
func (s *site) refreshesWell(a *session) {
	s.prepare(1, 1, func(int) error {
		token, err := s.refresh(a)
		if err != nil {
			return err
		}
		v, err := s.issuer.Verify(background, token)
		if err != nil {
			return err // a short-lived token may have expired
		}
		return a.belongsTo(v.User)
	})
}

// refreshing measures refreshes of active sessions. There are so many that none uses up its budget. A session
// is refreshed more often than every five minutes, so it gets no new refresh token.
func (s *site) refreshing(callers, n int) []result {
	all := s.grow(n)[:n-n%callers] // each session has one caller
	defer s.refreshesWell(&all[0])
	return s.againstPuts("Refresh", callers, len(all), func(i int) error {
		_, err := s.refresh(&all[i%len(all)])
		return err
	})
}

// sustainedTurns is how many times longer the turns of the row sustained-64 are than others.
const sustainedTurns = 15

// sustained measures refreshes in turns so long that the nodes take snapshots, with their default settings.
func (s *site) sustained(callers, n int) []result {
	all := s.grow(n)[:n-n%callers]
	defer s.refreshesWell(&all[0])
	length := sustainedTurns * *turnTime
	var snapshots int
	var before []string
	count := func() {
		if before != nil {
			snapshots += len(slices.DeleteFunc(s.snapshots(), func(dir string) bool { return slices.Contains(before, dir) }))
		}
		before = nil
	}
	our, their := s.byTurns(load{callers, unlimited, length}, func() call {
		count()
		before = append([]string{}, s.snapshots()...)
		return func(i int) error {
			_, err := s.refresh(&all[i%len(all)])
			return err
		}
	}, func() call {
		count()
		return s.putAtLeader(len(all))
	})
	count()
	if nodes := len(s.cluster.Nodes); snapshots < nodes && !*patient {
		s.t.Fatalf("%d nodes took %d snapshots: the comparison needs longer turns", nodes, snapshots)
	}
	return []result{{
		what: fmt.Sprintf("Refresh with snapshots, %s sessions, %s", grouped(n), callersText(callers)), peer: etcdPut,
		ours: our, theirs: their,
		note: fmt.Sprintf("The row with snapshots has turns of %s. In Keyquorum's turns, the nodes took %d snapshots in all.", length, snapshots),
	}}
}

// snapshots returns the folders of all nodes' complete snapshots.
func (s *site) snapshots() (all []string) {
	for _, n := range s.cluster.Nodes {
		dirs, err := filepath.Glob(filepath.Join(n.Dir, "snapshots", "*[0-9]"))
		check(s.t, err)
		all = append(all, dirs...)
	}
	return all
}

// waking measures refreshes of dormant sessions, each of which needs a new key. The tokens outlast a turn, and both
// sides wait until the sessions are dormant again, so no turn has the work of deleting keys.
func (s *site) waking(callers, n int) []result {
	keys := s.keys() + uint64(n) // a dormant session has only its refresh secret, which counts as a key
	dormant := func() {
		testkit.Await(s.t, "the sessions to be dormant", func() bool { return s.keys() <= keys })
	}
	all := make([]session, n)
	s.prepare(512, n, func(i int) (err error) {
		all[i], err = s.logIn(max(time.Second, *turnTime))
		return err
	})
	s.warmUp(callers, s.putAtLeader(n))
	our, their := s.byTurns(load{callers, n, *turnTime}, func() call {
		dormant()
		return func(i int) error {
			_, err := s.refresh(&all[i])
			return err
		}
	}, func() call {
		dormant()
		return s.putAtLeader(n)
	})
	s.refreshesWell(&all[0])
	return []result{{what: "Refresh of dormant sessions, " + callersText(callers), peer: etcdPut, ours: our, theirs: their}}
}

func (s *site) keys() uint64 { return s.cluster.Leader().AwaitReady().GetKeys() }
