package members

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/node/peers"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// formatTimeout limits the wait for nodes to report which formats they read.
const formatTimeout = 2 * time.Second

// Upgrade implements keyquorumv1connect.UpgradeServiceHandler.
func (s *Service) Upgrade(ctx context.Context, req *v1.UpgradeRequest) (*v1.UpgradeResponse, error) {
	// A leader that reads only format 1 does not know this request, so this node has to explain the refusal.
	view := s.FSM.View()
	if leader, ok := view.Member(s.Raft.LeaderID()); ok && s.requestFormats(ctx, leader)[leader] == fsm.Format {
		if _, err := s.planUpgrade(ctx, view); err != nil {
			return nil, err
		}
	}
	return rpc.AtLeader(ctx, s.Leader, req, s.upgrade)
}

// upgrade needs no lock against admissions. The state refuses the upgrade if it has a member that was not asked, and
// after the upgrade it refuses a member with an older format.
func (s *Service) upgrade(ctx context.Context, _ *v1.UpgradeRequest) (*v1.UpgradeResponse, error) {
	if err := s.checkLeading(); err != nil {
		return nil, err
	}
	if err := s.Unfounded(); err != nil {
		return nil, err
	}
	view := s.FSM.View()
	op, err := s.planUpgrade(ctx, view)
	if err != nil {
		return nil, err
	}
	if op.Format > view.Format() {
		if _, err := s.Propose(ctx, fsm.Command{Origin: rpc.OriginOf(ctx), Op: op}); err != nil {
			return nil, err
		}
		s.Logger.Info("cluster upgraded", "previous_format", view.Format(), "format", op.Format)
	}
	return &v1.UpgradeResponse{PreviousFormat: uint32(view.Format()), Format: uint32(op.Format)}, nil
}

// planUpgrade returns the upgrade to the newest format that any member reads, which can be the cluster's present one.
// Its error names the members that prevent the upgrade.
func (s *Service) planUpgrade(ctx context.Context, view *fsm.View) (fsm.Upgrade, error) {
	formats := s.requestFormats(ctx, view.Members()...)
	op := fsm.Upgrade{Format: view.Format()}
	for _, format := range formats {
		op.Format = max(op.Format, format)
	}
	var obstacles []string
	for _, m := range view.Members() {
		switch format, responded := formats[m]; {
		case !responded:
			obstacles = append(obstacles, m.Name+" does not respond (start it, or remove it)")
		case format < op.Format:
			obstacles = append(obstacles, m.Name+" cannot read it (restart it with the new version)")
		default:
			op.Readers = append(op.Readers, m.ID)
		}
	}
	if len(obstacles) == 0 || op.Format == view.Format() {
		return op, nil
	}
	slices.Sort(obstacles)
	return op, &fsm.Refusal{
		Code:    fsm.CodeFormat,
		Message: fmt.Sprintf("cannot upgrade to format %d: %s", op.Format, strings.Join(obstacles, "; ")),
	}
}

// requestFormats returns the newest format that each member reads. Members that do not respond are left out.
func (s *Service) requestFormats(ctx context.Context, members ...fsm.Member) map[fsm.Member]int {
	ctx, cancel := context.WithTimeout(ctx, formatTimeout)
	defer cancel()
	return peers.All(ctx, members, func(ctx context.Context, m fsm.Member) (int, error) {
		if m.ID == s.Self.ID {
			return s.Self.Format, nil
		}
		status, err := s.manager.status(ctx, m)
		return newestFormat(status), err
	})
}

// foundingFormat returns the newest format that this node and all discovered nodes read.
func (s *Service) foundingFormat(ctx context.Context) int {
	ctx, cancel := context.WithTimeout(ctx, formatTimeout)
	defer cancel()
	format := s.Self.Format
	for _, status := range peers.All(ctx, s.Discovery.Peers(), s.Peers.Status) {
		format = min(format, newestFormat(status))
	}
	return format
}

// formatReport is a response in which a node reports the newest format that it reads.
type formatReport interface{ GetNewestFormat() uint32 }

// newestFormat returns the reported format. Versions that read only format 1 do not report it.
func newestFormat(r formatReport) int { return max(fsm.Format, int(r.GetNewestFormat())) }
