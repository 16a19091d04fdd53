package admin

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/problem"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// verdict is the state of the cluster in one sentence, with what to do.
type verdict struct {
	// kind is empty if the cluster is healthy, or if the text only points to the problems of members.
	kind problem.Kind
	text string
	// state sets the exit code; nil if the cluster is healthy.
	state error
}

// judge returns the text and the state of the verdict.
func judge(asked *v1.StatusResponse, rows []MemberStatus) (text string, state error) {
	v := verdictOf(asked, rows)
	return v.text, v.state
}

func verdictOf(asked *v1.StatusResponse, rows []MemberStatus) verdict {
	switch {
	case asked.GetCatchingUp() && asked.GetClusterId() == "":
		return verdict{problem.CatchingUp, "CATCHING UP: " + asked.GetNotReadyBecause(), cli.ErrNo}
	case asked.GetAwaitedVoters() > 0:
		return verdict{problem.QuorumLost, "QUORUM LOST: " + awaited(asked), cli.ErrUnsettled}
	case asked.GetClusterId() == "":
		return verdict{problem.NoCluster, "NO CLUSTER: this node is not in a cluster yet", cli.ErrNo}
	}
	t := tallyOf(rows)
	v := cmp.Or(outage(asked, t), weakness(asked, rows, t))
	if len(t.blocked) == 0 {
		return cmp.Or(v, healthy(asked, t))
	}
	if v.text != "" { // a restart is the first thing that an operator would try
		v.text += ". "
	}
	v.text += "DO NOT RESTART " + cli.Both(t.blocked) + ", which may not start again: repair what the warnings name"
	v.state = cmp.Or(v.state, cli.ErrNo)
	return v
}

// awaited says what a node is waiting for that has restarted, and does not know the members yet.
func awaited(asked *v1.StatusResponse) string {
	voters := asked.GetAwaitedVoters()
	var empty []string
	for _, a := range asked.GetMemberAnswers() {
		if isEmpty(a.GetStatus()) {
			empty = append(empty, cli.Clean(a.GetStatus().GetNode().GetName()))
		}
	}
	if slices.Sort(empty); len(empty) > 0 {
		return fmt.Sprintf("this node has its data, but %d of the %d voters are needed, and %s: start the voters that have their data. "+
			"If there are too few, recover the cluster", voters/2+1, voters, runEmpty(empty))
	}
	return fmt.Sprintf("this node has started, but too few of the %d voters answer it: start the others. "+
		"No data is lost: the node has users and settings again once %d voters are running", voters, voters/2+1)
}

func runEmpty(names []string) string {
	return cli.Both(names) + cli.Plural(len(names), " runs on an empty data directory", " run on empty data directories")
}

// quorumLost says how many voters are left, and how to get a majority.
func quorumLost(t tally) string {
	up, need := t.voters-len(t.silent), t.need()
	needed := fmt.Sprintf("%d %s needed", need, cli.Plural(need, "is", "are"))
	if len(t.emptied) == 0 {
		return fmt.Sprintf("%d of %d voters %s, %s: bring back %s", up, t.voters, cli.Plural(up, "answers", "answer"), needed, cli.Either(t.silent))
	}
	next := "put the data back as it was left, or recover the cluster"
	if t.voters-len(t.emptied) >= need {
		next = "bring back " + cli.Either(slices.DeleteFunc(slices.Clone(t.silent), func(name string) bool { return slices.Contains(t.emptied, name) }))
	}
	return fmt.Sprintf("%d of %d voters can vote, %s, and %s: %s", up, t.voters, needed, runEmpty(t.emptied), next)
}

// outage returns the verdict if writes fail, or may; else the zero value.
func outage(asked *v1.StatusResponse, t tally) verdict {
	noToken := func(why string) verdict { return verdict{problem.ClocksWrong, "NO TOKEN IS ISSUED: " + why, cli.ErrNo} }
	leader := t.leader.Status
	switch {
	case t.spare() < 0 && !t.led:
		return verdict{problem.QuorumLost, "QUORUM LOST: " + quorumLost(t), cli.ErrUnsettled}
	case !t.led:
		return verdict{problem.NoLeader, fmt.Sprintf("NO LEADER: %d of %d voters answer, but none of them leads: ask again in a few seconds; "+
			"if there is still no leader, check that the nodes reach each other's Raft port", t.voters-len(t.silent), t.voters), cli.ErrUnsettled}
	case t.spare() < 0:
		return verdict{problem.MemberDown, fmt.Sprintf("%s %s not answer. Ask again in 5 s: if there is still a leader, writes work, "+
			"and only this machine cannot reach them", cli.Both(t.silent), cli.Plural(len(t.silent), "does", "do")), cli.ErrNo}
	case asked.GetClock().GetAdvice() != "":
		return noToken(asked.GetClock().GetAdvice())
	case !t.timed && t.voters-t.missedByLeader >= t.need(): // or else nobody could compare the clocks
		return noToken("the clocks of the voters differ too much: compare them with one that you trust, and set them")
	case leader.GetWritesRefusedBecause() != "":
		return verdict{problem.WritesRefused, "WRITES ARE REFUSED by " + t.leader.name() + ": " + leader.GetWritesRefusedBecause(), cli.ErrNo}
	case leader.GetReady() && !leader.GetClock().GetKnown(): // an older release
		return noToken("the leader does not know the time: check the clocks and request ports")
	}
	return verdict{}
}

// weakness returns the verdict on a cluster that works, but is not healthy; else the zero value.
func weakness(asked *v1.StatusResponse, rows []MemberStatus, t tally) verdict {
	spare, single := t.spare(), t.voters == 1 && asked.GetWantedVoters() == 1
	switch {
	case t.voters == 1 && !single:
		return verdict{problem.TooFewVoters, "only one node votes, and without it the cluster is lost: " + remedy(asked, t), cli.ErrNo}
	case spare == 0 && !single:
		return verdict{problem.TooFewVoters, "one more loss stops writes: " + remedy(asked, t), cli.ErrNo}
	case len(t.silent) > 0:
		text := fmt.Sprintf("%d more %s stop writes: bring back %s", spare+1, cli.Plural(spare+1, "loss", "losses"), cli.Both(t.silent))
		return verdict{problem.TooFewVoters, text, cli.ErrNo}
	case len(t.unready) > 0:
		return verdict{"", cli.Both(t.unready) + cli.Plural(len(t.unready), " needs", " need") + " attention: see below", cli.ErrNo}
	case len(refusalsOf(rows)) > 0: // a member that is still joining
		return verdict{problem.WritesRefused, "WRITES ARE REFUSED by " + refusalsOf(rows)[0], cli.ErrNo}
	}
	return verdict{}
}

func healthy(asked *v1.StatusResponse, t tally) verdict {
	if t.voters == 1 {
		return verdict{text: "healthy: one voter, as wanted-voters=1 asks; the cluster does not survive its loss"}
	}
	text := fmt.Sprintf("healthy: writes survive the loss of any %d of the %d voters", t.spare(), t.voters)
	if wanted := int(asked.GetWantedVoters()); wanted > 0 && t.possible() > wanted {
		text += fmt.Sprintf(`; to let more nodes vote, run "keyquorum settings wanted-voters=%d"`, t.possible())
	}
	return verdict{text: text}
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
	// emptied are the silent voters whose machines run without their data. Blocked members may not start again.
	emptied, blocked []string
	// missedByLeader is the number of voters that the leader cannot reach.
	missedByLeader int
}

// need returns the size of a majority of the voters, and spare how many more can be lost.
func (t tally) need() int  { return t.voters/2 + 1 }
func (t tally) spare() int { return t.voters - len(t.silent) - t.need() }

// possible returns how many voters the cluster could have. Their number is odd.
func (t tally) possible() int {
	nodes := min(t.voters+len(t.standbys), fsm.MaxWantedVoters)
	return nodes - 1 + nodes%2
}

// countVoter counts a member that votes. The leader must be known.
func (t *tally) countVoter(r MemberStatus) {
	t.voters++
	if r.emptied() {
		t.emptied = append(t.emptied, r.name())
	}
	missed := func(p *v1.Problem) bool { return problem.MemberUnreachable.Is(p) && p.GetAbout() == r.Member.GetName() }
	if slices.ContainsFunc(t.leader.Status.GetProblems(), missed) {
		t.missedByLeader++
	}
}

func tallyOf(rows []MemberStatus) (t tally) {
	for _, r := range rows {
		t.led = t.led || r.Status.GetLeaderId() != ""
		t.timed = t.timed || r.Status.GetClock().GetKnown()
		if r.Status.GetLeaderId() == r.Member.GetNodeId() && r.Status.GetTerm() >= t.leader.Status.GetTerm() {
			t.leader = r
		}
		if slices.ContainsFunc(r.Status.GetProblems(), (*v1.Problem).GetBlocksStart) {
			t.blocked = append(t.blocked, r.name())
		}
	}
	for _, r := range rows {
		voter := r.Member.GetRole() == v1.Member_VOTER
		if voter {
			t.countVoter(r)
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
	return `start two more nodes, as "keyquorum grow" does`
}
