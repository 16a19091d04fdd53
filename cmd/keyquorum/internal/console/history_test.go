package console

import (
	"os"
	"strings"
	"testing"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// polls records a poll for each map, which has the valid verdicts of the nodes that answer.
func polls(all ...map[string]uint64) (samples []sample, now time.Time) {
	var h history
	now = time.Unix(1e9, 0)
	for _, answers := range all {
		var nodes []Node
		for id, n := range answers {
			nodes = append(nodes, Node{Member: &v1.Member{NodeId: id}, activity: &v1.ActivityResponse{Valid: n}})
		}
		now = now.Add(pollEvery)
		samples = h.add(now, nodes)
	}
	return samples, now
}

func TestRestartsAndGapsAreNoBursts(t *testing.T) {
	samples, now := polls(
		map[string]uint64{"a": 1000, "b": 500},
		map[string]uint64{"a": 1010, "b": 504},
		map[string]uint64{"a": 2}, // a has restarted, and b is silent
		nil,
		map[string]uint64{"a": 100, "b": 9000},
		map[string]uint64{"a": 101, "b": 9003},
	)
	verdicts := plotsOf(samples, now, nil)[3]
	l := verdicts.Lines[0]
	if l.Total != 14+2+4 || verdicts.Top != "10" || strings.Count(l.Path, "M") != 2 {
		t.Errorf("%d verdicts, up to %s a second, in the path %s", l.Total, verdicts.Top, l.Path)
	}
}

func TestSamplesAreBounded(t *testing.T) {
	var all []map[string]uint64
	for i := range uint64(3 * maxSamples) {
		all = append(all, map[string]uint64{"a": 6 * i})
	}
	samples, now := polls(all...)
	verdicts := plotsOf(samples, now, nil)[3]
	if len(samples) != maxSamples || verdicts.Span != "15 min" || verdicts.Recent != "3" {
		t.Errorf("%d samples over %s, at %s a second", len(samples), verdicts.Span, verdicts.Recent)
	}
}

// busy returns a minute in which a node serves, each second, 40 requests with an error, 99 fast verifications and a slow
// one, and one logout in the first half.
func busy() (samples []sample, now time.Time, nodes []Node) {
	var h history
	now = time.Unix(1e9, 0)
	for n := uint64(0); n <= 60; n += 2 {
		nodes = []Node{{Member: &v1.Member{NodeId: "a"}, activity: &v1.ActivityResponse{Requests: &v1.RequestCounts{
			Failed: 30 * n, Refused: 10 * n, Logouts: min(n, 30),
			VerifyMicros: map[uint64]uint64{250: 99 * n, 1e6: n}, LogoutMicros: map[uint64]uint64{2.5e6: min(n, 30)},
		}}}}
		now = now.Add(pollEvery)
		samples = h.add(now, nodes)
	}
	return samples, now, nodes
}

func TestErrorsLatencyAndLogoutsArePlotted(t *testing.T) {
	samples, now, nodes := busy()
	plotsOf(samples, now, nodes) // it must not change the samples
	var got []string
	all := plotsOf(samples, now, nodes)
	for _, p := range []plot{all[4], all[1], all[2]} {
		got = append(got, p.Title, p.Recent, p.Top)
		for _, l := range p.Lines {
			got = append(got, l.Figure)
		}
	}
	const want = "Logouts|0|1|30|Errors|40|30|1,800|600|Latency|0.25 ms|3 s|0.25 ms|–|2.5 s"
	if text := strings.Join(got, "|"); text != want {
		t.Errorf("got  %s\nwant %s", text, want)
	}
}

func TestSteadyErrorsAreWarningsWithRunbooks(t *testing.T) {
	samples, now, _ := busy()
	all := errorWarnings(samples, now)
	if len(all) != 2 || all[0].Text != "Requests fail: 30 a second." || len(errorWarnings(samples, now.Add(recently))) > 0 {
		t.Errorf("the warnings are %q, or they outlast the errors", all)
	}
	for _, w := range all {
		if _, err := os.Stat("../../../../docs/runbooks/" + strings.TrimPrefix(w.Runbook, runbooks)); err != nil {
			t.Error(err)
		}
	}
}

func TestOldNodesDoNotLookFreeOfErrors(t *testing.T) {
	samples, now, nodes := busy()
	old := Node{Member: &v1.Member{Name: "n2"}, activity: new(v1.ActivityResponse)}
	if p := plotsOf(samples, now, append(nodes, old))[1]; len(p.Lines) == 0 || strings.Join(p.Uncounted, "") != "n2" {
		t.Errorf("with one old node, the plot is %+v", p)
	}
	if p := plotsOf(samples, now, []Node{old})[1]; len(p.Lines) != 0 || len(p.Uncounted) != 1 {
		t.Errorf("with only old nodes, the plot is %+v", p)
	}
}
