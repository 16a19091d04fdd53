package fsm

import (
	"cmp"
	"math"
	"slices"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// Member is a node of the cluster. Raft's configuration, not Member, says which nodes vote.
type Member struct {
	// ID is a UUID that was created with the data directory.
	ID     string
	Name   string
	Region string
	// RPCAddress and RaftAddress are HOST:PORT, as other nodes use them.
	RPCAddress  string
	RaftAddress string
	Version     string
	// Format is a format that the node reads. The leader records the cluster's format, even if the node reads newer ones.
	Format int
	// Replica nodes never become voters.
	Replica bool
}

func (m *Member) check() *Refusal {
	if m.Format < 1 || m.Format > math.MaxInt32 {
		return invalid("format", "must be 1 or more")
	}
	return cmp.Or(
		checkText("id", m.ID, true),
		checkText("name", m.Name, false),
		checkText("region", m.Region, false),
		checkText("rpcAddress", m.RPCAddress, false),
		checkText("raftAddress", m.RaftAddress, false),
		checkText("version", m.Version, false),
	)
}

func (m *Member) fields(c *codec) {
	c.text(1, "id", &m.ID)
	c.text(2, "name", &m.Name)
	c.text(3, "region", &m.Region)
	c.text(4, "rpc_address", &m.RPCAddress)
	c.text(5, "raft_address", &m.RaftAddress)
	c.text(6, "version", &m.Version)
	c.count(7, "format", &m.Format)
	c.bool(8, "replica", &m.Replica)
}

// PutMember adds or replaces a member. It is refused if the member was removed before, or does not read the
// cluster's format.
type PutMember struct{ Member Member }

func (op PutMember) check() *Refusal { return op.Member.check() }

func (op *PutMember) fields(c *codec) { c.message(1, "member", &op.Member) }

// apply copies the slice, because Views share the old one.
func (op PutMember) apply(d *draft, _ *Result) *Refusal {
	m := op.Member
	if d.Removed(m.ID) {
		return &Refusal{Code: CodeRemovedMember, Field: "id", Message: "the member with this id was removed from the cluster"}
	}
	if m.Format < d.Format() {
		return notReader(m, d.Format())
	}
	next := slices.Clone(d.members)
	i, found := findMember(next, m.ID)
	if found {
		d.auditMember(audit.MemberChanged, &next[i], &m)
		next[i] = m
	} else {
		d.auditMember(audit.MemberAdded, &Member{}, &m)
		next = slices.Insert(next, i, m)
	}
	d.members = next
	return nil
}

// RemoveMember removes the member with the id for ever, even if the state does not have it yet. If the state has it, it is a
// former member until ForgetMembers.
type RemoveMember struct{ ID string }

func (op RemoveMember) check() *Refusal { return checkText("id", op.ID, true) }

func (op *RemoveMember) fields(c *codec) { c.text(1, "id", &op.ID) }

// apply remembers the id for ever.
func (op RemoveMember) apply(d *draft, _ *Result) *Refusal {
	id := op.ID
	at, removed := slices.BinarySearch(d.removed, id)
	if removed {
		return &Refusal{Code: CodeUnknownMember, Field: "id", Message: "the member with this id was removed before"}
	}
	d.removed = slices.Insert(slices.Clone(d.removed), at, id)
	d.audit(audit.Record{Kind: audit.MemberRemoved, Subject: id})
	if i, found := findMember(d.members, id); found {
		d.members = slices.Concat(d.members[:i], d.members[i+1:])
		at, _ := slices.BinarySearch(d.former, id)
		d.former = slices.Insert(slices.Clone(d.former), at, id)
	}
	return nil
}

// ForgetMembers removes ids from the former members, and ignores other ids. The leader proposes it when those nodes can no longer
// verify tokens.
type ForgetMembers struct{ IDs []string }

func (op ForgetMembers) check() *Refusal { return checkIDs("ids", op.IDs) }

func (op *ForgetMembers) fields(c *codec) { c.texts(1, "ids", &op.IDs) }

func (op ForgetMembers) apply(d *draft, _ *Result) *Refusal {
	d.former = slices.DeleteFunc(slices.Clone(d.former), func(id string) bool { return slices.Contains(op.IDs, id) })
	return nil
}
