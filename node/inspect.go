package node

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/node/keys"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	api "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// inspector implements keyquorumv1connect.InspectServiceHandler.
type inspector struct {
	*keys.Service
	node *Node
}

// Activity implements keyquorumv1connect.InspectServiceHandler.
func (i inspector) Activity(context.Context, *v1.ActivityRequest) (*v1.ActivityResponse, error) {
	n := i.node
	families, err := n.cfg.Registry.Gather()
	if err != nil {
		return nil, fmt.Errorf("gather the metrics: %w", err)
	}
	all := gathered(families)
	valid := all.sum("keyquorum_verdicts_total", where("reason", v1.VerifyResponse_NONE.String()))
	res := &v1.ActivityResponse{
		NodeId:             n.cfg.ID,
		Logins:             all.sum("keyquorum_logins_total"),
		Issued:             all.succeeded(api.TokenServiceIssueProcedure),
		Refreshes:          all.succeeded(api.LoginServiceRefreshProcedure, api.DeviceServiceRefreshBoundProcedure),
		Valid:              valid,
		Invalid:            all.sum("keyquorum_verdicts_total") - valid,
		Rotations:          all.sum("keyquorum_rotations_total"),
		RequestedRotations: all.succeeded(api.SessionServiceRotateProcedure),
		Requests:           all.requests(),
		AuditStored:        n.trail.Health().Head,
	}
	if n.cfg.Certs != nil {
		at, _ := n.cfg.Certs.Expiry()
		res.CertificateExpiresAt = timestamppb.New(at)
	}
	return res, nil
}

// gathered has a node's metrics at one time.
type gathered []*dto.MetricFamily

const requestsTotal = "keyquorum_rpc_requests_total"

func (g gathered) requests() *v1.RequestCounts {
	logouts := []string{
		api.TokenServiceRevokeProcedure, api.LoginServiceRevokeOthersProcedure, api.SessionServiceRevokeEverybodyProcedure,
	}
	// A forwarded write is counted by the node that the caller asked. A stream's calls are counted one by one, and its
	// own end is no failure.
	ofCallers := condition{"procedure", func(path string) bool { return strings.HasPrefix(path, "/keyquorum.v1.") }}
	failure := where("code", "unavailable", "unknown", "internal", "data_loss", "deadline_exceeded", "resource_exhausted")
	return &v1.RequestCounts{
		Failed:       g.sum(requestsTotal, ofCallers, failure, not(where("procedure", api.CallServiceStreamProcedure))),
		Refused:      g.sum(requestsTotal, ofCallers, not(failure), not(where("code", "ok", "canceled"))),
		Logouts:      g.succeeded(logouts...),
		VerifyMicros: g.durations(api.TokenServiceVerifyProcedure, api.TokenServiceVerifyBatchProcedure),
		IssueMicros: g.durations(api.TokenServiceIssueProcedure, api.LoginServiceLoginProcedure,
			api.LoginServiceAdoptProcedure, api.LoginServiceRefreshProcedure, api.DeviceServiceRefreshBoundProcedure),
		LogoutMicros: g.durations(logouts...),
	}
}

func (g gathered) succeeded(procedures ...string) uint64 {
	return g.sum(requestsTotal, where("procedure", procedures...), where("code", "ok"))
}

// durations returns one histogram for the procedures, in the form of v1.RequestCounts.
func (g gathered) durations(procedures ...string) map[uint64]uint64 {
	calls := make(map[uint64]uint64)
	for _, series := range g.series("keyquorum_rpc_duration_seconds", where("procedure", procedures...)) {
		var micros, faster uint64
		for _, bucket := range series.GetHistogram().GetBucket() {
			micros = uint64(math.Round(bucket.GetUpperBound() * 1e6))
			calls[micros] += bucket.GetCumulativeCount() - faster
			faster = bucket.GetCumulativeCount()
		}
		calls[micros] += series.GetHistogram().GetSampleCount() - faster
	}
	return calls
}

// sum adds up the series of a counter that meet all conditions.
func (g gathered) sum(name string, conditions ...condition) (total uint64) {
	for _, series := range g.series(name, conditions...) {
		total += uint64(series.GetCounter().GetValue())
	}
	return total
}

func (g gathered) series(name string, conditions ...condition) (all []*dto.Metric) {
	if i := slices.IndexFunc(g, func(f *dto.MetricFamily) bool { return f.GetName() == name }); i >= 0 {
		all = slices.Clone(g[i].GetMetric())
	}
	for _, c := range conditions {
		all = slices.DeleteFunc(all, c.excludes)
	}
	return all
}

// condition selects series by the value of a label.
type condition struct {
	label   string
	accepts func(value string) bool
}

func where(label string, values ...string) condition {
	return condition{label, func(value string) bool { return slices.Contains(values, value) }}
}

func not(c condition) condition {
	return condition{c.label, func(value string) bool { return !c.accepts(value) }}
}

func (c condition) excludes(series *dto.Metric) bool {
	return !slices.ContainsFunc(series.GetLabel(), func(l *dto.LabelPair) bool {
		return l.GetName() == c.label && c.accepts(l.GetValue())
	})
}
