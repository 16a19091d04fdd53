package fsm

import (
	"cmp"

	"github.com/keyquorum/keyquorum/fsm/internal/cowtree"
	"github.com/keyquorum/keyquorum/internal/audit"
)

// Revoke ends sessions of a user: the one with the id Session, the unnamed one if Unnamed or Key is set, or all. If Key is set, the
// session only ends if it has this key or secret. It is no error if there is nothing to end.
type Revoke struct {
	User, Session string
	Key           KeyID
	Unnamed       bool
}

// All reports whether all sessions of the user end.
func (op Revoke) All() bool { return op.Session == "" && op.Key.IsZero() && !op.Unnamed }

func (op Revoke) check() *Refusal { return checkSessionName(op.User, op.Session) }

func (op *Revoke) fields(c *codec) {
	c.text(1, "user", &op.User)
	c.text(2, "session", &op.Session)
	nonzero(c, 3, "key", &op.Key)
	c.bool(4, "unnamed", &op.Unnamed)
}

func (op Revoke) apply(d *draft, r *Result) *Refusal {
	var ended []*Session
	if op.All() {
		ended = d.sessionsOf(op.User)
	} else if s, ok := d.session(op.User, op.Session); ok && (op.Key.IsZero() || d.hasKeyOrSecret(s, op.Key)) {
		ended = []*Session{s}
	}
	if op.Unnamed && len(ended) == 1 {
		op.Key = ended[0].Active.ID // so that its record is not one of all sessions
	}
	var keys uint64
	for _, s := range ended {
		d.revoked(s)
		keys += d.drop(s)
	}
	d.mark(op.User)
	r.Ended = len(ended)
	d.audit(audit.Record{Kind: audit.Revoked, Subject: op.User, Session: op.Session, KeyID: op.Key.String(), Keys: keys})
	return nil
}

// hasKeyOrSecret reports whether the id is that of a key of the session, or of its secret.
func (d *draft) hasKeyOrSecret(s *Session, id KeyID) bool {
	t := refreshable(d.details, s.name)
	return s.Key(id) != nil || t != nil && t.Secret == id
}

// RevokeOthers ends all sessions of a user except Keep, which need not exist. An empty Keep is the unnamed session.
type RevokeOthers struct{ User, Keep string }

func (op RevokeOthers) check() *Refusal {
	return cmp.Or(checkOptionalName("keepSession", op.Keep), checkName("user", op.User))
}

func (op *RevokeOthers) fields(c *codec) {
	c.text(1, "user", &op.User)
	c.text(2, "keep", &op.Keep)
}

func (op RevokeOthers) apply(d *draft, r *Result) *Refusal {
	for _, s := range d.sessionsOf(op.User) {
		if s.ID() != op.Keep {
			d.revokeOne(s)
			r.Ended++
		}
	}
	d.mark(op.User)
	return nil
}

// revokeOne revokes a session, with an audit record of its own.
func (d *draft) revokeOne(s *Session) {
	d.revoked(s)
	record := keyRecord(s, &s.Active, "")
	record.Kind, record.Keys = audit.Revoked, d.drop(s)
	d.audit(record)
}

// RevokeEverybody ends all sessions of all users. It takes no longer with many users, as it puts empty trees in place of the
// present ones.
type RevokeEverybody struct{}

func (RevokeEverybody) check() *Refusal { return nil }

func (*RevokeEverybody) fields(*codec) {}

func (RevokeEverybody) apply(d *draft, r *Result) *Refusal {
	r.Ended = d.sessions.Len() + d.dormant
	d.audit(audit.Record{Kind: audit.EverybodyRevoked, Keys: uint64(d.keys)})
	d.revision++
	d.endAll()
	d.keys, d.sealed, d.sum.total = 0, keysByMasterKey{}, 0
	d.sessions, d.details = cowtree.New(byName).Edit(), cowtree.New(byPackedName).Edit()
	d.dormant, d.detailBytes = 0, 0
	d.closeAdoption()
	return nil
}
