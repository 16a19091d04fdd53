// Package admin has the commands with which an operator founds, inspects and changes a cluster.
package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Status shows the cluster and its members.
type Status struct{ cli.Cluster }

func (c *Status) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.Status(ctx)
	if RefusedToken(&c.Cluster, err) && !s.JSON {
		s.Out.Paragraph(TokenWithoutQuorum)
	}
	if err != nil {
		return err
	}
	first := res
	if res.GetClusterId() == "" || lacksItsLeader(res) {
		res = bestInformed(ctx, &c.Cluster, first)
	}
	rows := requestStatuses(ctx, &c.Cluster, res)
	ready := slices.IndexFunc(rows, func(r MemberStatus) bool { return r.Status.GetReady() })
	if !res.GetReady() && ready >= 0 { // res may be out of date
		res = rows[ready].Status
		rows = requestStatuses(ctx, &c.Cluster, res)
	}
	verdict, state := judge(res, rows)
	all := clusterWide(first, rows)
	all.Problems = Problems(res, rows)
	err = s.Answer(all, nil, func(out *cli.Printer) {
		printSummary(out, verdict, sentences(warnedOf(res, rows)))
		if advice := all.GetUpgradeAdvice(); advice != "" {
			out.Paragraph("UPGRADE: %s", advice)
		}
		switch {
		case res.GetNode().GetNodeId() == first.GetNode().GetNodeId():
		case isEmpty(first): // its own reason suggests to found a cluster
			out.Paragraph("%s was asked first, and has no data of this cluster", first.GetNode().GetName())
		default:
			out.Paragraph("%s was asked first, and is not ready: %s", first.GetNode().GetName(), first.GetNotReadyBecause())
		}
		out.Printf("\n")
		printStatus(out, res)
		printMembers(out, res, rows)
		printLeaseHolders(out, rows)
		printRunbooks(out, all.GetProblems())
	})
	return cmp.Or(err, state)
}

// TokenWithoutQuorum explains an error for which RefusedToken is true.
const TokenWithoutQuorum = "QUORUM LOST, it seems: nodes without a leader accept no API token. " +
	"Use a client certificate: --tls-cert and --tls-key."

// RefusedToken reports whether the nodes could not check the caller's API token, which happens if they have no leader.
func RefusedToken(c *cli.Cluster, err error) bool {
	failed, ok := errors.AsType[*rpcclient.Error](err)
	return ok && c.WithAPIToken && failed.Kind() == rpcclient.ErrUnavailable && failed.RequestID != ""
}

// PrintAsSeenBy prints the cluster and its members as one node reports them, without a verdict.
func PrintAsSeenBy(ctx context.Context, out *cli.Printer, c *cli.Cluster, res *v1.StatusResponse) {
	printStatus(out, res)
	printMembers(out, res, requestStatuses(ctx, c, res))
}

func printStatus(out *cli.Printer, res *v1.StatusResponse) {
	now := "unknown to this node"
	if res.GetClock().GetKnown() {
		now = cli.Stamp(res.GetClock().GetTime())
	} else if isEmpty(res) {
		now = "unknown until this node is in a cluster"
	}
	cluster, format := "not founded yet", ""
	if res.GetAwaitedVoters() > 0 || res.GetCatchingUp() {
		cluster = "unknown until this node has heard from a leader"
	}
	if res.GetClusterId() != "" {
		format = strconv.Itoa(max(1, int(res.GetFormat())))
	}
	out.Fields(cli.Fields{
		{"cluster", cmp.Or(res.GetClusterId(), cluster)},
		{"leader", cmp.Or(NameOf(res.GetMembers(), res.GetLeaderId()), "unknown to this node")},
		{"term", strconv.FormatUint(res.GetTerm(), 10)},
		{"revision", strconv.FormatUint(res.GetRevision(), 10)},
		{"sessions", fmt.Sprintf("%d, with %d %s", res.GetSessions(), res.GetKeys(), cli.Plural(int(res.GetKeys()), "key", "keys"))},
		{"format", format},
		{"time", now},
		{"seen by", res.GetNode().GetName()},
	})
}

// NameOf returns the name of the member with that id, or the id if there is none.
func NameOf(members []*v1.Member, id string) string {
	for _, m := range members {
		if m.GetNodeId() == id {
			return m.GetName()
		}
	}
	return id
}

func printMembers(out *cli.Printer, asked *v1.StatusResponse, rows []MemberStatus) {
	if len(rows) == 0 {
		if because := asked.GetNotReadyBecause(); because != "" {
			out.Printf("\n")
			out.Paragraph("not ready: %s", because)
		}
		return
	}
	committed := asked.GetCommitIndex()
	for _, r := range rows {
		committed = max(committed, r.Status.GetCommitIndex())
	}
	var lines [][]string
	for _, r := range rows {
		lines = append(lines, r.cells(committed, asked.GetLeaderId()))
	}
	out.Printf("\n")
	out.Table([]string{"NAME", "ROLE", "READY", "LAG", "STALENESS", "CLOCK", "REGION"}, lines)
	printProblems(out, rows)
	var addresses, versions []string
	for _, r := range rows {
		addresses = append(addresses, r.name()+" "+r.Member.GetRpcAddress())
		versions = append(versions, r.name()+" "+r.Member.GetVersion())
	}
	out.Printf("\n")
	out.Paragraph("addresses: %s", strings.Join(addresses, ", "))
	if slices.ContainsFunc(rows, func(r MemberStatus) bool { return r.Member.GetVersion() != rows[0].Member.GetVersion() }) {
		out.Paragraph("versions: %s", strings.Join(versions, ", "))
	}
	printTiming(out, asked, rows)
}

// name returns the member's name, or its id if it has none.
func (r MemberStatus) name() string {
	return cli.Clean(cmp.Or(r.Member.GetName(), r.Member.GetNodeId()))
}

// shortened truncates a name or region, so that the table fits into 80 columns.
func shortened(text string) string {
	const longest = 16
	if runes := []rune(text); len(runes) > longest {
		return string(runes[:longest-1]) + "…"
	}
	return text
}

// cells returns the member's line of the table.
func (r MemberStatus) cells(committed uint64, leader string) []string {
	line := []string{shortened(r.Member.GetName()), RoleName(r.Member, leader), "no answer", "", "", "", shortened(r.Member.GetRegion())}
	if r.emptied() {
		line[2] = "no data"
	}
	if r.Status == nil {
		return line
	}
	line[2] = cli.YesNo(r.Status.GetReady())
	line[3] = strconv.FormatUint(committed-min(committed, r.Status.GetAppliedIndex()), 10)
	line[4] = cli.Milliseconds(r.Status.GetStaleness())
	line[5] = "unknown"
	if clock := r.Status.GetClock(); clock.GetKnown() {
		line[5] = clock.GetOffset().AsDuration().Round(100 * time.Microsecond).String()
		if line[5][0] != '-' {
			line[5] = "+" + line[5]
		}
	}
	return line
}

// RoleName returns a member's role in one word, given the leader's id.
func RoleName(m *v1.Member, leader string) string {
	switch {
	case leader != "" && m.GetNodeId() == leader:
		return "leader"
	case m.GetRole() == v1.Member_VOTER:
		return "voter"
	case m.GetReplica():
		return "replica"
	case m.GetRole() == v1.Member_NON_VOTER && !m.GetJoining():
		return "standby"
	}
	return "joining"
}

// printTiming shows the round trips from the leader to the voters, and which nodes should change their timing. If the leader did not
// answer, the round trips are those from the asked node.
func printTiming(out *cli.Printer, asked *v1.StatusResponse, rows []MemberStatus) {
	from := asked
	for _, r := range rows {
		if r.Status != nil && r.Member.GetNodeId() == asked.GetLeaderId() {
			from = r.Status
		}
	}
	var trips []string
	for _, trip := range from.GetRoundTrips() {
		for _, r := range rows {
			if r.Member.GetNodeId() == trip.GetNodeId() {
				trips = append(trips, fmt.Sprintf("%s %v", r.name(), trip.GetTook().AsDuration().Round(100*time.Microsecond)))
			}
		}
	}
	if len(trips) > 0 {
		out.Paragraph("round trips from %s: %s; timing %s", from.GetNode().GetName(), strings.Join(trips, ", "), from.GetTiming())
	}
	for _, r := range rows {
		if advice := r.Status.GetTimingAdvice(); advice != "" {
			out.Paragraph("%s: %s", r.name(), advice)
		}
	}
}
