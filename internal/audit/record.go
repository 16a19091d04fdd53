// Package audit has the format of the audit chain: its records, their encoding and hashes, and their lines in files. The
// replicated state, a node's files and the command that checks them share it.
//
// Record n of a chain has the hash
//
//	h(n) = SHA-256(domain ‖ h(n-1) ‖ length of the encoding, 8 bytes big endian ‖ encoding of record n)
//
// and h(0) is 32 zero bytes. So the hash of the last record proves all records before it.
package audit

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
)

// Kind says what happened. A new kind needs a constant, a place in Kinds and a line in docs/operating/audit.md. Readers accept
// kinds that they do not know.
type Kind string

// The kinds. Record.Subject is the user, unless stated otherwise.
const (
	// ClusterFounded has the cluster's id as its subject, and its settings as changes.
	ClusterFounded Kind = "CLUSTER_FOUNDED"
	// ClusterRecovered has the new cluster's id as its subject. Its changes name the old cluster, the head of its
	// chain, what was kept, and the settings.
	ClusterRecovered Kind = "CLUSTER_RECOVERED"
	// KeyMade: a new or dormant session got its first key. If the record has a reason, the key is the secret of a
	// session that can refresh, and the expiry is the session's absolute limit.
	KeyMade Kind = "KEY_MADE"
	// KeyRotated has the new active key, the one before it, and the reason.
	KeyRotated Kind = "KEY_ROTATED"
	// KeyDeleted has the deleted key, and the reason.
	KeyDeleted Kind = "KEY_DELETED"
	// SessionEnded has the reason why a session ended by itself, its active key, and the number of its keys.
	SessionEnded Kind = "SESSION_ENDED"
	// Revoked names the session to end by its id or a key, or has neither if all of the user's sessions were revoked.
	// It also has the number of keys that ended.
	Revoked Kind = "REVOKED"
	// ClaimsChanged has the session, unless none has changed, and the number of keys that ended. It has no claims.
	ClaimsChanged Kind = "CLAIMS_CHANGED"
	// DeviceRegistered: a browser has stored its key. SessionBound: the session refreshes only with a proof from now on.
	// Both have the session's secret as their key.
	DeviceRegistered Kind = "DEVICE_REGISTERED"
	SessionBound     Kind = "SESSION_BOUND"
	// AdoptionClosed: no legacy token is adopted any more. It has no subject.
	AdoptionClosed Kind = "ADOPTION_CLOSED"
	// EverybodyRevoked has the number of keys that ended: those of all users. It has no subject.
	EverybodyRevoked Kind = "EVERYBODY_REVOKED"
	// TokenIssued has the signing key, the token's jti and its expiry.
	TokenIssued Kind = "TOKEN_ISSUED"
	// SettingsChanged has the changes.
	SettingsChanged Kind = "SETTINGS_CHANGED"
	// ClusterUpgraded has the change of the cluster's format.
	ClusterUpgraded Kind = "CLUSTER_UPGRADED"
	// TimeSet: the log's time was set back.
	TimeSet Kind = "TIME_SET"
	// MemberAdded, MemberChanged and MemberRemoved have the member's id as their subject.
	MemberAdded   Kind = "MEMBER_ADDED"
	MemberChanged Kind = "MEMBER_CHANGED"
	MemberRemoved Kind = "MEMBER_REMOVED"
	// APITokenMade, APITokenRevoked and APITokenForgotten have the API token's id as their subject. One that has expired is forgotten
	// when its place is needed.
	APITokenMade      Kind = "API_TOKEN_MADE"      //nolint:gosec // a name
	APITokenRevoked   Kind = "API_TOKEN_REVOKED"   //nolint:gosec // a name
	APITokenForgotten Kind = "API_TOKEN_FORGOTTEN" //nolint:gosec // a name
	// MasterKeyUsed and MasterKeyRetired have the master key's id, in decimal, as their subject.
	MasterKeyUsed    Kind = "MASTER_KEY_USED"
	MasterKeyRetired Kind = "MASTER_KEY_RETIRED"
	// KeyRewrapped has a key that was encrypted again, with the primary master key.
	KeyRewrapped Kind = "KEY_REWRAPPED"
)

var (
	userKinds    = []Kind{TokenIssued, KeyMade, KeyRotated, KeyDeleted, KeyRewrapped, SessionEnded, Revoked, ClaimsChanged, DeviceRegistered, SessionBound}
	clusterKinds = []Kind{
		ClusterRecovered,
		EverybodyRevoked, ClusterFounded, SettingsChanged, TimeSet, MemberAdded, MemberChanged, MemberRemoved,
		ClusterUpgraded, AdoptionClosed,
		APITokenMade, APITokenRevoked, APITokenForgotten, MasterKeyUsed, MasterKeyRetired,
	}
)

// Kinds returns all kinds that this version writes.
func Kinds() []Kind { return slices.Concat(userKinds, clusterKinds) }

// AboutUser reports whether a record's subject is a user. It assumes so for unknown kinds.
func (k Kind) AboutUser() bool { return !slices.Contains(clusterKinds, k) }

// Reason says why a key changed.
type Reason string

// The reasons.
const (
	// Expiry: a token of an active key had expired, or the last token of an old key or of a session.
	Expiry Reason = "EXPIRY"
	// OnDemand: a caller rotated the key.
	OnDemand Reason = "ON_DEMAND"
	// TooMany: the user had too many sessions, and this was the least recently renewed one.
	TooMany Reason = "TOO_MANY_SESSIONS"
	// DatedAhead: the session was renewed while clocks were ahead, and the log's time was set back since.
	DatedAhead Reason = "DATED_AHEAD"
	// Login and Adoption: a session that can refresh began, by a login or with a legacy token.
	Login    Reason = "LOGIN"
	Adoption Reason = "ADOPTION"
	// Replaced: a login began another session with the same id.
	Replaced Reason = "REPLACED"
	// RefreshReused: a spent refresh token was presented.
	RefreshReused Reason = "REFRESH_REUSED"
	// Idle and MaxAge: the session had reached its idle limit, or its absolute one.
	Idle   Reason = "IDLE"
	MaxAge Reason = "MAX_AGE"
)

// Record is one change. It holds no key material and no token.
type Record struct {
	// Sequence counts the records from 1, without gaps.
	Sequence uint64
	// Time is the log's time in milliseconds since the Unix epoch; 0 if it was not known yet.
	Time int64
	// Position is the index of the command's log entry.
	Position uint64
	Kind     Kind
	Subject  string
	// Session is the id of the user's session; empty for the unnamed one, and if the record is not about one session.
	Session string
	// Keys is the number of keys that ended.
	Keys uint64
	// KeyID and PreviousKeyID are written as in a token's kid; empty if the record is not about a key.
	KeyID, PreviousKeyID string
	Reason               Reason
	// Actor, Source and Node are the caller, its address, and the node that got the request.
	Actor, Source, Node string
	// TokenID and Expires are the jti of an issued token, and its expiry in seconds since the Unix epoch.
	TokenID string
	Expires int64
	Changes []Change
}

// Change is one value that changed.
type Change struct {
	Name string `json:"name"`
	From string `json:"from"`
	To   string `json:"to"`
}

// Entry is a record with its hash.
type Entry struct {
	Record
	Hash Hash
}

// Head returns the head after the entry.
func (e *Entry) Head() Head { return Head{Sequence: e.Sequence, Hash: e.Hash} }

// Hash is the hash of a record. Its text has 64 hexadecimal digits in lower case.
type Hash [sha256.Size]byte

func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// MarshalText implements encoding.TextMarshaler.
func (h Hash) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *Hash) UnmarshalText(text []byte) (err error) {
	*h, err = ParseHash(string(text))
	return err
}

var errHash = errors.New("not a hash: 64 hexadecimal digits in lower case")

// ParseHash reads the text that String returns.
func ParseHash(s string) (h Hash, err error) {
	if n, err := hex.Decode(h[:], []byte(s[:min(len(s), 2*len(h))])); err != nil || n != len(h) || h.String() != s {
		return Hash{}, errHash
	}
	return h, nil
}

// Head is the number and the hash of the last record of a chain. The zero Head is that of an empty chain.
type Head struct {
	Sequence uint64
	Hash     Hash
}

// domain separates the hashes of records from other hashes.
const domain = "keyquorum audit 1\n"

// Next returns the head after r, which follows h. It uses buf for the encoding, and returns it for the next call.
func (h Head) Next(r *Record, buf []byte) (Head, []byte) {
	const framing = len(domain) + len(Hash{})
	buf = append(buf[:0], domain...)
	buf = append(buf, h.Hash[:]...)
	buf = append(buf, 0, 0, 0, 0, 0, 0, 0, 0)
	buf = r.Append(buf)
	binary.BigEndian.PutUint64(buf[framing:], uint64(len(buf)-framing-8))
	return Head{Sequence: r.Sequence, Hash: sha256.Sum256(buf)}, buf
}

// Follow returns the head after the entries. If one of them does not follow the one before, or has the wrong hash, Follow returns
// the head before it, and an error that names it.
func (h Head) Follow(entries []Entry) (Head, error) {
	var buf []byte
	for i := range entries {
		e := &entries[i]
		if e.Sequence != h.Sequence+1 {
			return h, fmt.Errorf("audit record %d is missing: record %d is in its place", h.Sequence+1, e.Sequence)
		}
		var next Head
		if next, buf = h.Next(&e.Record, buf); next.Hash != e.Hash {
			return h, fmt.Errorf("audit record %d was changed: its hash does not match its content", e.Sequence)
		}
		h = next
	}
	return h, nil
}
