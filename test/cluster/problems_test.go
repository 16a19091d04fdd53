package cluster_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/problem"
	"github.com/keyquorum/keyquorum/internal/seal"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// answersTo returns what m hears from the other nodes, by their addresses.
func answersTo(t *testing.T, m *cluster.Member) map[string]*v1.MemberAnswer {
	t.Helper()
	res, err := m.Node().Services.Cluster.Status(t.Context(), &v1.StatusRequest{AskMembers: true})
	if err != nil {
		t.Fatal(err)
	}
	answers := make(map[string]*v1.MemberAnswer)
	for _, a := range res.GetMemberAnswers() {
		answers[a.GetAddress()] = a
	}
	return answers
}

func TestAKeyringThatWouldStopAStartIsReportedThroughAnyNode(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		leader, m := c.Leader(), c.Follower()
		good, _ := m.Load(t.Context())
		foreign, err := seal.NewKeyring()
		if err != nil {
			t.Fatal(err)
		}
		for kind, keyring := range map[problem.Kind]*seal.Keyring{problem.KeyringUnreadable: nil, problem.KeyringRefused: foreign} {
			for _, given := range []*seal.Keyring{keyring, good} {
				m.GiveKeyring(given)
				err := m.Node().ReloadKeyring(t.Context())
				got := answersTo(t, leader)[m.Host+":7400"].GetStatus().GetProblems()
				reported := slices.ContainsFunc(got, func(p *v1.Problem) bool {
					return kind.Is(p) && p.GetBlocksStart() && (err == nil || strings.Contains(p.GetMessage(), err.Error()))
				})
				if reported != (given != good) {
					t.Errorf("%s: after a reload with the result %v, the problems are %v", kind, err, got)
				}
			}
		}
	})
}

func TestANodeReportsAMemberThatItCannotReach(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		leader, m := c.Leader(), c.Follower()
		missed := func() bool {
			return slices.ContainsFunc(reportedBy(t, leader).GetProblems(), func(p *v1.Problem) bool {
				return problem.MemberUnreachable.Is(p) && p.GetAbout() == m.Name
			})
		}
		c.Kill(m)
		c.Await("the report", missed)
		if a := answersTo(t, leader)[m.Host+":7400"]; a.GetError() == "" || a.GetStatus() != nil {
			t.Errorf("the answer of a dead member: %v", a)
		}
		c.Restart(m)
		c.Await("the end of the report", func() bool { return !missed() })
	})
}

// having returns how many running members report a problem of a kind.
func having(t *testing.T, c *cluster.Cluster, kind problem.Kind) (n int) {
	t.Helper()
	for _, m := range c.Running() {
		if slices.ContainsFunc(reportedBy(t, m).GetProblems(), kind.Is) {
			n++
		}
	}
	return n
}

func TestARotationThatWaitsForTheLeaderIsReported(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{})
		c.Leader().MustIssue(t, "ada", time.Hour)
		next, _, added := rotated(t, c.Keyring)
		giveAll(c, next)
		c.Leader().GiveKeyring(c.Keyring)
		after := func(d time.Duration, want int) {
			t.Helper()
			time.Sleep(d) // virtual
			if got := having(t, c, problem.RotationStuck); got != want {
				t.Errorf("%d members report it, want %d", got, want)
			}
		}
		after(30*time.Second, 0)
		after(40*time.Second, 2)
		giveAll(c, next)
		awaitPrimary(c, added)
		after(0, 0)
		after(70*time.Second, 0)
	})
}

func TestAKeyThatCannotBeEncryptedAgainIsReported(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 1, cluster.Options{})
		c.Leader().MustIssue(t, "damaged", time.Hour)
		damage(t, c.Leader(), 1)
		next, _, _ := rotated(t, c.Keyring)
		giveAll(c, next)
		time.Sleep(70 * time.Second) // virtual
		if having(t, c, problem.RotationStuck) != 1 {
			t.Errorf("the problems are %v", reportedBy(t, c.Leader()).GetProblems())
		}
	})
}
