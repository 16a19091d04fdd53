package admin

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/problem"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Problems returns all that is wrong with a cluster: the verdict unless it only points to the others, what keeps members from serving,
// and the warnings.
func Problems(asked *v1.StatusResponse, rows []MemberStatus) (all []*v1.Problem) {
	if v := verdictOf(asked, rows); v.kind != "" {
		all = v.kind.Each(v.text)
	}
	timing := func(r MemberStatus) []*v1.Problem { return problem.Timing.Each(r.Status.GetTimingAdvice()) }
	return slices.Concat(all, merged(rows, MemberStatus.trouble), warnedOf(asked, rows), merged(rows, timing))
}

// merged returns each distinct problem of the members once, with the names of those that have it.
func merged(rows []MemberStatus, problemsOf func(MemberStatus) []*v1.Problem) (all []*v1.Problem) {
	for _, r := range rows {
		for _, p := range problemsOf(r) {
			i := slices.IndexFunc(all, func(q *v1.Problem) bool { return q.GetKind() == p.GetKind() && q.GetMessage() == p.GetMessage() })
			if i < 0 {
				i, all = len(all), append(all, proto.CloneOf(p))
			}
			if !slices.Contains(all[i].GetNodes(), r.name()) {
				all[i].Nodes = append(all[i].Nodes, r.name())
			}
		}
	}
	return all
}

// trouble returns what keeps the member from serving, if anything. The message goes on from the member's name.
func (r MemberStatus) trouble() []*v1.Problem {
	address := r.Member.GetRpcAddress()
	switch {
	case r.emptied():
		return problem.DataLost.Each("runs on an empty data directory, and cannot vote until a leader has admitted it as a new member")
	case r.other != nil:
		return problem.MemberDown.Each(fmt.Sprintf("is not at %s: a different node, %q, answers there", address, r.other.GetNode().GetName()))
	case r.Status == nil && r.err != nil:
		return problem.MemberDown.Each(fmt.Sprintf("does not answer at %s: %v%s", address, cli.Plain(r.err), r.relayErr))
	case r.Status == nil:
		return problem.MemberDown.Each("does not answer at " + address)
	case r.Status.GetNotReadyBecause() != "":
		return problem.NotReady.Each("is not ready: " + r.Status.GetNotReadyBecause())
	case r.Status.GetWritesRefusedBecause() != "":
		return problem.WritesRefused.Each("refuses writes: " + r.Status.GetWritesRefusedBecause())
	}
	return nil
}

// reported returns the problems that the member reports. A node of an earlier release has only warnings.
func (r MemberStatus) reported() []*v1.Problem {
	if problems := r.Status.GetProblems(); len(problems) > 0 {
		return problems
	}
	return problem.Other.Each(r.Status.GetWarnings()...)
}

// reportedBy returns the problems that the members report. That they miss a member whose data is lost is left out: its machine answers.
func reportedBy(rows []MemberStatus) []*v1.Problem {
	return slices.DeleteFunc(merged(rows, MemberStatus.reported), func(p *v1.Problem) bool {
		return slices.ContainsFunc(rows, func(r MemberStatus) bool { return r.emptied() && r.Member.GetName() == p.GetAbout() })
	})
}

// warnedOf returns the problems that are shown as warnings.
func warnedOf(asked *v1.StatusResponse, rows []MemberStatus) []*v1.Problem {
	if len(rows) > 0 {
		return append(reportedBy(rows), problem.WantedVoters.Each(votersAdvice(asked, tallyOf(rows)))...)
	}
	all := reportedBy([]MemberStatus{{Member: asked.GetNode(), Status: asked}})
	for _, a := range asked.GetMemberAnswers() {
		if a.GetError() != "" {
			p := problem.MemberUnreachable.New(fmt.Sprintf("cannot reach %s: %s", a.GetAddress(), a.GetError()))
			p.Nodes = []string{asked.GetNode().GetName()}
			all = append(all, p)
		}
	}
	return all
}

// votersAdvice is for a single voter beside nodes that could vote. Standbys beside three or more voters are no problem.
func votersAdvice(asked *v1.StatusResponse, t tally) string {
	if asked.GetWantedVoters() != 1 || len(t.standbys) == 0 {
		return ""
	}
	advice := fmt.Sprintf(`wanted-voters=1 keeps %s from voting: run "keyquorum settings wanted-voters=%d"`, cli.Both(t.standbys), max(3, t.possible()))
	if t.possible() < 3 {
		advice += ", and start one more node"
	}
	return advice
}

// sentences returns the problems in the form "n1 and n2: message".
func sentences(problems []*v1.Problem) (all []string) {
	for _, p := range problems {
		if len(p.GetNodes()) == 0 {
			all = append(all, p.GetMessage())
		} else {
			all = append(all, cli.Both(p.GetNodes())+": "+p.GetMessage())
		}
	}
	return all
}

// printProblems says what is wrong with each member that needs attention.
func printProblems(out *cli.Printer, rows []MemberStatus) {
	var relayed []string
	for _, r := range rows {
		for _, p := range r.trouble() {
			out.Paragraph("%s %s", r.name(), p.GetMessage())
		}
		if r.Status != nil && r.err != nil {
			relayed = append(relayed, r.name())
		}
	}
	if len(relayed) > 0 {
		out.Paragraph("asked through another node, as this machine got no answer: %s", cli.Both(relayed))
	}
}

// printRunbooks lists each kind of problem once, with its runbook.
func printRunbooks(out *cli.Printer, problems []*v1.Problem) {
	var list cli.Fields
	for _, p := range problems {
		if line := [2]string{cli.Clean(p.GetKind()), p.GetRunbook()}; !slices.Contains(list, line) {
			list = append(list, line)
		}
	}
	if len(list) > 0 {
		out.Printf("\nrunbooks:\n")
		out.Fields(list)
	}
}
