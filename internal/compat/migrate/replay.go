package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/compat/migrate/logpb"
)

// state is the state machine of 0.0.1. The same log must lead to the same keys and audit records as it did there,
// so it does not use the operations of fsm.
//
// A command that 0.0.1 refused because of the state has no effect. Most checks that do not depend on the state are
// left out: 0.0.1 made them before it proposed a command.
type state struct {
	head    *logpb.SnapshotHeader // its counts and its audit head are only set when it is written
	members map[string]*logpb.Member
	users   map[string]*logpb.User

	// records are the audit records after the snapshot. They lead from the head before to the head audited.
	records         []audit.Entry
	before, audited audit.Head

	origin *logpb.Origin // of the current command
	timed  bool          // whether the current entry has a time
}

func newState() *state {
	return &state{
		head:    &logpb.SnapshotHeader{Format: 1},
		members: map[string]*logpb.Member{},
		users:   map[string]*logpb.User{},
	}
}

var errForeign = errors.New("it was not written by release 0.0.1")

// decode refuses unknown fields.
func decode(b []byte, m proto.Message) error {
	if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, m); err != nil || proto.Size(m) != len(b) {
		return errForeign
	}
	return nil
}

// apply applies the log entry with the given index.
func (s *state) apply(index uint64, data []byte) error {
	var e logpb.Entry
	if decode(data, &e) != nil || e.Format != 1 || slices.ContainsFunc(e.Commands, incomplete) {
		return fmt.Errorf("log entry %d: %w", index, errForeign)
	}
	s.head.Position, s.head.TimeMs, s.timed = index, max(s.head.TimeMs, e.TimeMs), e.TimeMs != 0
	for _, c := range e.Commands {
		s.origin = c.Origin
		if s.head.ClusterId == "" {
			s.found(c.GetFound())
		} else if !s.usesRetiredMasterKey(c) {
			s.command(c)
		}
	}
	return nil
}

// incomplete reports whether c lacks a field that 0.0.1 always wrote, as the revocations of later versions do.
func incomplete(c *logpb.Command) bool {
	switch op := c.Op.(type) {
	case *logpb.Command_Found:
		return op.Found.Settings.GetMaxRetiring() == 0
	case *logpb.Command_Rotate:
		return op.Rotate.Candidate == nil
	case *logpb.Command_Revoke:
		return op.Revoke.Candidate == nil
	case *logpb.Command_Delete:
		return op.Delete.Subject == ""
	case *logpb.Command_PutMember:
		return op.PutMember.Member == nil
	}
	return c.Op == nil
}

func (s *state) command(c *logpb.Command) {
	switch op := c.Op.(type) {
	case *logpb.Command_Issue:
		s.issue(op.Issue)
	case *logpb.Command_Rotate:
		s.rotateOnDemand(op.Rotate)
	case *logpb.Command_Revoke:
		s.revoke(op.Revoke)
	case *logpb.Command_Delete:
		s.delete(op.Delete)
	case *logpb.Command_Expire:
		for _, item := range op.Expire.Items {
			s.expire(item)
		}
	case *logpb.Command_Rewrap:
		for _, item := range op.Rewrap.Items {
			s.rewrap(item)
		}
	case *logpb.Command_UpdateSettings:
		s.updateSettings(op.UpdateSettings)
	case *logpb.Command_PutMember:
		s.putMember(op.PutMember.Member)
	case *logpb.Command_RemoveMember:
		s.removeMember(op.RemoveMember.Id)
	case *logpb.Command_ForgetMembers:
		s.head.Former = slices.DeleteFunc(s.head.Former, func(id string) bool {
			return slices.Contains(op.ForgetMembers.Ids, id)
		})
	case *logpb.Command_PutApiToken:
		s.putAPIToken(op.PutApiToken.Token)
	case *logpb.Command_RevokeApiToken:
		s.revokeAPIToken(op.RevokeApiToken.Id)
	case *logpb.Command_UseMasterKey:
		s.useMasterKey(op.UseMasterKey)
	case *logpb.Command_RetireMasterKey:
		s.retireMasterKey(op.RetireMasterKey.Id)
	}
}

// usesRetiredMasterKey reports whether a new key in c, needed or not, is sealed under a retired master key.
func (s *state) usesRetiredMasterKey(c *logpb.Command) bool {
	retired := func(key *logpb.Candidate) bool { return s.masterKey(fsm.SealedBy(key.GetSealed())).GetRetired() }
	return retired(cmp.Or(c.GetIssue().GetCandidate(), c.GetRotate().GetCandidate(), c.GetRevoke().GetCandidate())) ||
		slices.ContainsFunc(c.GetExpire().GetItems(), func(i *logpb.Expire_Item) bool { return retired(i.Candidate) })
}

// audit adds r to the audit chain, with the time, position and origin of the current command.
func (s *state) audit(r audit.Record) {
	r.Sequence, r.Time, r.Position = s.audited.Sequence+1, s.head.TimeMs, s.head.Position
	r.Actor, r.Source, r.Node = s.origin.GetActor(), s.origin.GetSource(), s.origin.GetNode()
	s.audited, _ = s.audited.Next(&r, nil)
	s.records = append(s.records, audit.Entry{Record: r, Hash: s.audited.Hash})
}
