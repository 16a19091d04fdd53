package migrate

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/compat/migrate/logpb"
	"github.com/keyquorum/keyquorum/internal/identity"
)

const (
	// actor is the actor in the audit records of a migration.
	actor = "migrate"
	// rolesChanged is the kind of the audit record for an API token that gets a role.
	rolesChanged audit.Kind = "API_TOKEN_CHANGED"
)

// TooManyKeysError means that subjects have more keys than a session: an active key, and one older key.
type TooManyKeysError struct {
	// Subjects is how many there are. Last is the one whose extra keys expire last, at the time From.
	Subjects int
	Last     string
	From     time.Time
}

func (e *TooManyKeysError) Error() string {
	return fmt.Sprintf("subject %q has more live keys than fit into a session (subjects affected: %d): nothing was "+
		"changed; the migration will work from %s if the node stays stopped, or after you revoke these subjects with "+
		"the old version", e.Last, e.Subjects, e.From.UTC().Format(time.RFC3339))
}

// convert returns the state with an unnamed session for each subject. It adds audit records for what it changes. No
// more entries can be applied afterwards.
func (s *state) convert(now time.Time) (*fsm.View, error) {
	s.origin, s.head.TimeMs = &logpb.Origin{Actor: actor}, max(s.head.TimeMs, now.UnixMilli())
	if err := s.fitKeys(); err != nil {
		return nil, err
	}
	s.addRevokers()
	s.head.Settings.MaxRetiring, s.head.Settings.Leases = 0, fsm.DefaultSettings().Leases
	b, err := s.snapshot(session)
	if err != nil {
		return nil, err
	}
	return fsm.ReadSnapshot(bytes.NewReader(b))
}

// fitKeys deletes the expired keys of subjects that have too many, and fails if that is not enough.
func (s *state) fitKeys() error {
	var tooMany TooManyKeysError
	for _, subject := range slices.Sorted(maps.Keys(s.users)) {
		u := s.users[subject]
		if len(u.Retiring) <= 1 {
			continue
		}
		var ends []int64
		for _, k := range slices.Clone(u.Retiring) {
			ends = append(ends, k.Latest)
			s.expireRetiring(u, k.Id)
		}
		if len(u.Retiring) > 1 {
			tooMany.Subjects++
			slices.Sort(ends)
			if from := time.Unix(ends[len(ends)-2], 0); from.After(tooMany.From) {
				tooMany.Last, tooMany.From = subject, from
			}
		}
	}
	if tooMany.Subjects > 0 {
		return &tooMany
	}
	return nil
}

// addRevokers keeps what API tokens may do: in 0.0.1, the role issuer included what is now revoker.
func (s *state) addRevokers() {
	for _, t := range s.head.ApiTokens {
		if slices.Contains(t.Roles, string(identity.Issuer)) {
			before := apiTokenValues(t)
			t.Roles = append(t.Roles, string(identity.Revoker))
			slices.Sort(t.Roles)
			s.audit(audit.Record{Kind: rolesChanged, Subject: t.Id, Changes: changes(before, apiTokenValues(t))})
		}
	}
}

// session returns the unnamed session of u. 0.0.1 did not store when a user logged in, so the keys' times are used.
func session(u *logpb.User) proto.Message {
	s := &logpb.Session{
		User: u.Subject, Active: u.Active,
		StartedMs: keys(u)[0].CreatedMs, RenewedMs: u.Active.CreatedMs, LastExpiryMs: u.IdleFromMs,
	}
	if len(u.Retiring) > 0 {
		s.Old = u.Retiring[0]
	}
	return s
}
