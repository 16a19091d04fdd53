package node

import (
	"context"
	"fmt"

	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/node/keys"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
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
	succeeded := func(procedure string) uint64 {
		return all.sum("keyquorum_rpc_requests_total", map[string]string{"procedure": procedure, "code": "ok"})
	}
	valid := all.sum("keyquorum_verdicts_total", map[string]string{"reason": v1.VerifyResponse_NONE.String()})
	res := &v1.ActivityResponse{
		NodeId:             n.cfg.ID,
		Logins:             all.sum("keyquorum_logins_total", nil),
		Issued:             succeeded(keyquorumv1connect.TokenServiceIssueProcedure),
		Refreshes:          succeeded(keyquorumv1connect.LoginServiceRefreshProcedure),
		Valid:              valid,
		Invalid:            all.sum("keyquorum_verdicts_total", nil) - valid,
		Rotations:          all.sum("keyquorum_rotations_total", nil),
		RequestedRotations: succeeded(keyquorumv1connect.SessionServiceRotateProcedure),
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

// sum adds up the series of a counter that have all of the labels.
func (g gathered) sum(name string, labels map[string]string) (total uint64) {
	for _, family := range g {
		if family.GetName() != name {
			continue
		}
		for _, series := range family.GetMetric() {
			matched := 0
			for _, label := range series.GetLabel() {
				if value, ok := labels[label.GetName()]; ok && value == label.GetValue() {
					matched++
				}
			}
			if matched == len(labels) {
				total += uint64(series.GetCounter().GetValue())
			}
		}
	}
	return total
}
