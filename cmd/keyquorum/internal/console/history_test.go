package console

import (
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
	verdicts := plotsOf(samples, now)[1]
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
	verdicts := plotsOf(samples, now)[1]
	if len(samples) != maxSamples || verdicts.Span != "15 min" || verdicts.Rate != "3" {
		t.Errorf("%d samples over %s, at %s a second", len(samples), verdicts.Span, verdicts.Rate)
	}
}
