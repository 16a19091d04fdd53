package admin

import (
	"fmt"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// judge returns the state of the cluster in one sentence, with what to do. The error sets the exit code; nil if the cluster is healthy.
func judge(asked *v1.StatusResponse, rows []MemberStatus) (text string, err error) {
	if asked.GetCatchingUp() && asked.GetClusterId() == "" {
		return "CATCHING UP: " + asked.GetNotReadyBecause(), cli.ErrNo
	}
	if voters := asked.GetAwaitedVoters(); voters > 0 {
		return fmt.Sprintf("QUORUM LOST: this node has started, but too few of the %d voters answer it: start the others. "+
			"No data is lost: the node has users and settings again once %d voters are running", voters, voters/2+1), cli.ErrUnsettled
	}
	if asked.GetClusterId() == "" {
		return "NO CLUSTER: this node is not in a cluster yet", cli.ErrNo
	}
	t := tallyOf(rows)
	need := t.voters/2 + 1
	spare := t.voters - len(t.silent) - need
	single := t.voters == 1 && asked.GetWantedVoters() == 1
	switch {
	case spare < 0 && !t.led:
		up := t.voters - len(t.silent)
		return fmt.Sprintf("QUORUM LOST: %d of %d voters %s, %d %s needed: bring back %s",
			up, t.voters, cli.Plural(up, "answers", "answer"), need, cli.Plural(need, "is", "are"), cli.Either(t.silent)), cli.ErrUnsettled
	case !t.led:
		return fmt.Sprintf("NO LEADER: %d of %d voters answer, but none of them leads: ask again in a few seconds; "+
			"if there is still no leader, check that the nodes reach each other's Raft port", t.voters-len(t.silent), t.voters), cli.ErrUnsettled
	case spare < 0:
		return fmt.Sprintf("%s %s not answer. Ask again in 5 s: if there is still a leader, writes work, "+
			"and only this machine cannot reach them", cli.Both(t.silent), cli.Plural(len(t.silent), "does", "do")), cli.ErrNo
	case asked.GetClock().GetAdvice() != "":
		return "NO TOKEN IS ISSUED: " + asked.GetClock().GetAdvice(), cli.ErrNo
	case !t.timed:
		return "NO TOKEN IS ISSUED: the clocks of the voters differ too much: compare them with one that you trust, and set them", cli.ErrNo
	case t.leader.Status.GetWritesRefusedBecause() != "":
		return "WRITES ARE REFUSED by " + t.leader.name() + ": " + t.leader.Status.GetWritesRefusedBecause(), cli.ErrNo
	case t.leader.Status.GetReady() && !t.leader.Status.GetClock().GetKnown(): // an older release
		return "NO TOKEN IS ISSUED: the leader does not know the time: check the clocks and request ports", cli.ErrNo
	case t.voters == 1 && !single:
		return "only one node votes, and without it the cluster is lost: " + remedy(asked, t), cli.ErrNo
	case spare == 0 && !single:
		return "one more loss stops writes: " + remedy(asked, t), cli.ErrNo
	case len(t.silent) > 0:
		return fmt.Sprintf("%d more %s stop writes: bring back %s", spare+1, cli.Plural(spare+1, "loss", "losses"), cli.Both(t.silent)), cli.ErrNo
	case len(t.unready) > 0:
		return cli.Both(t.unready) + cli.Plural(len(t.unready), " needs", " need") + " attention: see below", cli.ErrNo
	case len(refusalsOf(rows)) > 0: // a member that is still joining
		return "WRITES ARE REFUSED by " + refusalsOf(rows)[0], cli.ErrNo
	case single:
		return "healthy: one voter, as wanted-voters=1 asks; the cluster does not survive its loss", nil
	}
	return fmt.Sprintf("healthy: writes survive the loss of any %d of the %d voters", spare, t.voters), nil
}

// tally has what judge needs to know of the members.
type tally struct {
	voters int
	// led reports whether a member knows a leader.
	led bool
	// leader is the member that says that it leads, in the highest term; the zero value if none does.
	leader MemberStatus
	// timed reports whether a member knows the time, which it does if the clocks of a majority agree.
	timed bool
	// silent voters do not answer, or have no leader while others have one. Unready members answer, but refuse requests.
	silent, unready []string
	// joining members do not vote yet. Standbys vote only when they are needed.
	joining, standbys []string
}

func tallyOf(rows []MemberStatus) (t tally) {
	for _, r := range rows {
		t.led = t.led || r.Status.GetLeaderId() != ""
		t.timed = t.timed || r.Status.GetClock().GetKnown()
		if r.Status.GetLeaderId() == r.Member.GetNodeId() && r.Status.GetTerm() >= t.leader.Status.GetTerm() {
			t.leader = r
		}
	}
	for _, r := range rows {
		voter := r.Member.GetRole() == v1.Member_VOTER
		if voter {
			t.voters++
		}
		switch {
		case voter && (r.Status == nil || t.led && r.Status.GetLeaderId() == "" && !r.Status.GetCatchingUp()):
			t.silent = append(t.silent, r.name())
		case r.Member.GetJoining():
			t.joining = append(t.joining, r.name())
		case !r.Status.GetReady() || r.Status.GetWritesRefusedBecause() != "":
			t.unready = append(t.unready, r.name())
		case !voter && !r.Member.GetReplica():
			t.standbys = append(t.standbys, r.name())
		}
	}
	return t
}

// remedy says what to do so that the cluster survives the loss of another voter.
func remedy(asked *v1.StatusResponse, t tally) string {
	switch newcomers := len(asked.GetNewcomers()); {
	case len(t.silent) > 0:
		return "bring back " + cli.Both(t.silent)
	case len(t.joining) > 0:
		return fmt.Sprintf("wait until %s %s", cli.Both(t.joining), cli.Plural(len(t.joining), "votes", "vote"))
	case newcomers > 0:
		return fmt.Sprintf("%s %s not joined: see its /readyz", cli.Clean(asked.GetNewcomers()[0]), cli.Plural(newcomers, "has", "and others have"))
	case len(t.standbys) > 0 || t.voters > 1:
		return "start one more node"
	}
	return "start two more nodes"
}
