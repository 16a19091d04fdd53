package rpc

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// MemberMessage returns the message for a member, without its role and whether it leads.
func MemberMessage(m fsm.Member) *v1.Member {
	return &v1.Member{
		NodeId: m.ID, Name: m.Name, Region: m.Region, RpcAddress: m.RPCAddress, RaftAddress: m.RaftAddress,
		Version: m.Version, Format: uint32(m.Format), Replica: m.Replica,
	}
}

// MemberRecord returns the member in a message.
func MemberRecord(m *v1.Member) fsm.Member {
	return fsm.Member{
		ID: m.GetNodeId(), Name: m.GetName(), Region: m.GetRegion(), RPCAddress: m.GetRpcAddress(),
		RaftAddress: m.GetRaftAddress(), Version: m.GetVersion(), Format: int(m.GetFormat()), Replica: m.GetReplica(),
	}
}

// AuditMessages returns the messages for audit records.
func AuditMessages(entries []audit.Entry) []*v1.AuditRecord {
	messages := make([]*v1.AuditRecord, len(entries))
	for i := range entries {
		messages[i] = auditMessage(&entries[i])
	}
	return messages
}

func auditMessage(e *audit.Entry) *v1.AuditRecord {
	m := &v1.AuditRecord{
		Sequence: e.Sequence, Position: e.Position, Kind: string(e.Kind), Subject: e.Subject, Session: e.Session, Keys: e.Keys,
		KeyId: e.KeyID, PreviousKeyId: e.PreviousKeyID, Reason: string(e.Reason),
		Actor: e.Actor, Source: e.Source, Node: e.Node, TokenId: e.TokenID, Hash: e.Hash.String(),
	}
	if e.Time != 0 {
		m.Time = timestamppb.New(time.UnixMilli(e.Time))
	}
	if e.Expires != 0 {
		m.ExpiresAt = timestamppb.New(time.Unix(e.Expires, 0))
	}
	for _, c := range e.Changes {
		m.Changes = append(m.Changes, &v1.AuditRecord_Change{Name: c.Name, From: c.From, To: c.To})
	}
	return m
}

// AuditEntries returns the audit records in messages. It does not check the hashes.
func AuditEntries(messages []*v1.AuditRecord) ([]audit.Entry, error) {
	entries := make([]audit.Entry, len(messages))
	for i, m := range messages {
		var err error
		if entries[i], err = auditEntry(m); err != nil {
			return nil, fmt.Errorf("audit record %d: %w", m.GetSequence(), err)
		}
	}
	return entries, nil
}

func auditEntry(m *v1.AuditRecord) (audit.Entry, error) {
	e := audit.Entry{Record: audit.Record{
		Sequence: m.GetSequence(), Position: m.GetPosition(), Kind: audit.Kind(m.GetKind()), Subject: m.GetSubject(), Session: m.GetSession(), Keys: m.GetKeys(),
		KeyID: m.GetKeyId(), PreviousKeyID: m.GetPreviousKeyId(), Reason: audit.Reason(m.GetReason()),
		Actor: m.GetActor(), Source: m.GetSource(), Node: m.GetNode(), TokenID: m.GetTokenId(),
	}}
	if t := m.GetTime(); t != nil {
		e.Time = t.AsTime().UnixMilli()
	}
	if t := m.GetExpiresAt(); t != nil {
		e.Expires = t.GetSeconds()
	}
	for _, c := range m.GetChanges() {
		e.Changes = append(e.Changes, audit.Change{Name: c.GetName(), From: c.GetFrom(), To: c.GetTo()})
	}
	var err error
	e.Hash, err = audit.ParseHash(m.GetHash())
	return e, err
}
