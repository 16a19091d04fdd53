package fsm

import (
	"cmp"
	"errors"
	"math"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/keyquorum/keyquorum/internal/audit"
)

const (
	// DeviceFormat is the first format in which a session can have a device's key.
	DeviceFormat = 3
	// RegistrationTime is how long after its login a session accepts a key.
	RegistrationTime = time.Minute
	// ChallengeTime is how long a challenge lasts.
	ChallengeTime = 2 * time.Minute
	// maxDeviceKey is the limit of a device's key, in bytes.
	maxDeviceKey = 1024
)

// Device is the part of a RefreshState that binds the session. docs/reference/device-binding.md explains its terms.
type Device struct {
	// Key is the device's public key or its thumbprint, which only proposers read. Once it is set, it never changes.
	Key []byte
	// Bound is set if the session refreshes only with a proof.
	Bound bool
	// Proofs counts the proofs that were accepted. A challenge has this number, so it works once.
	Proofs uint64
}

func (d *Device) fields(c *codec) {
	c.bytes(22, "device_key", &d.Key)
	c.bool(23, "bound", &d.Bound)
	number(c, 24, "proofs", &d.Proofs, math.MaxUint64)
}

// Accepts reports whether a challenge is neither used nor old.
func (d Device) Accepts(proofs uint64, made, now time.Time) bool {
	return proofs == d.Proofs && now.Sub(made).Abs() <= ChallengeTime
}

// checkDevice returns an error if no log leads to this state.
func (v *View) checkDevice(s *RefreshState) error {
	switch d := s.Device; {
	case len(d.Key) == 0 && (d.Bound || d.Proofs != 0), d.Proofs != 0 && !d.Bound:
		return errors.New("it is bound without a key, or has proofs without being bound")
	case len(d.Key) != 0 && (s.Adopted || v.Format() < DeviceFormat):
		return errors.New("it has a device's key, but is adopted or needs a later format")
	}
	return asError(checkDeviceKey(s.Device.Key))
}

func checkDeviceKey(key []byte) *Refusal {
	if len(key) > maxDeviceKey {
		return invalid("key", "must not be longer than %d bytes", maxDeviceKey)
	}
	return nil
}

// LoginOf returns when a session began by a Login, and whether it is bound. The time is zero for all other sessions,
// including adopted ones. It is for verifications, so it reads only these fields.
func (v *View) LoginOf(user, id string) (at time.Time, bound bool) {
	p, ok := v.details.Get(nameOf(user, id))
	if !ok {
		return time.Time{}, false
	}
	for b := p.encoded(); ; {
		n, _, head := protowire.ConsumeTag(b)
		_, _, size := protowire.ConsumeField(b)
		switch {
		case size < 0:
			return at, bound
		case n == 6:
			started, _ := protowire.ConsumeVarint(b[head:])
			at = millis(int64(started))
		case n == 17:
			return time.Time{}, false
		case n == 23:
			bound = true
		}
		b = b[size:]
	}
}

// RegisterDevice stores a browser's key, for which the proposer has checked a proof. It does not bind the session, as
// the browser may never get the response. It needs a time.
type RegisterDevice struct {
	User, Session string
	Secret        KeyID
	Key           []byte
}

func (op RegisterDevice) check() *Refusal {
	if len(op.Key) == 0 {
		return invalid("key", "must not be empty")
	}
	return cmp.Or(checkSessionName(op.User, op.Session), checkDeviceKey(op.Key))
}

func (op *RegisterDevice) fields(c *codec) {
	c.text(1, "user", &op.User)
	c.text(2, "session", &op.Session)
	nonzero(c, 3, "secret", &op.Secret)
	c.bytes(4, "key", &op.Key)
}

func (op RegisterDevice) apply(d *draft, _ *Result) *Refusal {
	t, refusal := d.liveDetail(op.User, op.Session, op.Secret)
	if refusal != nil {
		return refusal
	}
	if !t.Registers(millis(d.now)) {
		return &Refusal{Code: CodeRegistration, Message: "the session has a key already, or its login was over a minute ago"}
	}
	t.Device.Key = op.Key
	d.putDetail(t)
	d.auditDevice(audit.DeviceRegistered, t)
	return nil
}

// Registers reports whether the session accepts a RegisterDevice at the time now.
func (s RefreshState) Registers(now time.Time) bool {
	return len(s.Device.Key) == 0 && !s.Adopted && now.Sub(millis(s.Started)) <= RegistrationTime
}

// RefreshBound issues an access token for a proof, whose signature and challenge the proposer has checked. The first
// one binds a session that has registered. It needs a time.
type RefreshBound struct {
	User, Session string
	Secret        KeyID
	// Proofs and Challenged are the counter and the time in the proof's challenge.
	Proofs     uint64
	Challenged time.Time
	// Candidate and TokenID are as in Issue.
	Candidate *Candidate
	TokenID   string
}

func (op RefreshBound) check() *Refusal {
	return cmp.Or(
		Issue{User: op.User, Session: op.Session, Candidate: op.Candidate, TokenID: op.TokenID}.check(),
		checkTime("challenged", op.Challenged),
	)
}

func (op *RefreshBound) fields(c *codec) {
	c.text(1, "user", &op.User)
	c.text(2, "session", &op.Session)
	nonzero(c, 3, "secret", &op.Secret)
	number(c, 4, "proofs", &op.Proofs, math.MaxUint64)
	c.time(5, "challenged_ms", &op.Challenged)
	optional(c, 6, "candidate", &op.Candidate)
	c.text(7, "token_id", &op.TokenID)
}

func (op RefreshBound) apply(d *draft, r *Result) *Refusal {
	t, refusal := d.liveDetail(op.User, op.Session, op.Secret)
	if refusal != nil {
		return refusal
	}
	if len(t.Device.Key) == 0 || !t.Device.Accepts(op.Proofs, op.Challenged, millis(d.now)) {
		return &Refusal{Code: CodeStaleProof, Message: "the proof's challenge is used or old: sign a new one"}
	}
	if s, _ := d.session(op.User, op.Session); op.Candidate == nil && s.NeedsKey(millis(d.now)) {
		return needCandidate()
	}
	if !t.Device.Bound {
		d.auditDevice(audit.SessionBound, t)
	}
	t.Device.Bound = true
	t.Device.Proofs++
	r.Grant = &Grant{}
	d.grant(t, op.Candidate, op.TokenID, r)
	return nil
}

func (d *draft) auditDevice(kind audit.Kind, t *detail) {
	name := splitName(t.name)
	d.audit(audit.Record{Kind: kind, Subject: name.User, Session: name.Session, KeyID: t.Secret.String()})
}
