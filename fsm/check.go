package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/keyquorum/keyquorum/internal/identity"
)

// Limits of commands, besides MaxSealed and identity.MaxName.
const (
	// maxText is the limit of names, addresses and the fields of an Origin, in bytes.
	maxText = 256
	// maxCheck is the limit of a keyring check, in bytes.
	maxCheck = 1024
)

// Validate returns a *Refusal with CodeInvalid if no state would accept cmd, and nil otherwise. Apply refuses the same commands,
// but a proposer must check them before EncodeEntry: one invalid command can make it fail for all commands of the entry.
func (cmd Command) Validate() error {
	if cmd.Op == nil {
		return errors.New("a command without an operation")
	}
	return asError(cmd.check())
}

// asError keeps a nil *Refusal from becoming an error that is not nil.
func asError(r *Refusal) error {
	if r == nil {
		return nil
	}
	return r
}

// checkName checks a name that callers choose, such as that of a user.
func checkName(field, s string) *Refusal {
	if err := identity.CheckName(s); err != nil {
		return invalid(field, "%v", err)
	}
	return nil
}

func checkOptionalName(field, s string) *Refusal {
	if s == "" {
		return nil
	}
	return checkName(field, s)
}

// checkSessionName accepts an empty id, which is that of the unnamed session.
func checkSessionName(user, id string) *Refusal {
	return cmp.Or(checkName("user", user), checkOptionalName("session", id))
}

// checkItems checks each item of a list, and puts the item's place in front of the refused field.
func checkItems[T any](field string, items []T, check func(T) *Refusal) *Refusal {
	for i, item := range items {
		if r := check(item); r != nil {
			r.Field = fmt.Sprintf("%s[%d].%s", field, i, r.Field)
			return r
		}
	}
	return nil
}

// checkIDs checks a list of members' ids.
func checkIDs(field string, ids []string) *Refusal {
	for _, id := range ids {
		if r := checkText(field, id, true); r != nil {
			return r
		}
	}
	return nil
}

// checkTime accepts the zero time.
func checkTime(field string, t time.Time) *Refusal {
	if !t.IsZero() && (t.Before(time.UnixMilli(1)) || t.After(time.UnixMilli(maxTime))) {
		return invalid(field, "must be in the years 1970 to 9999")
	}
	return nil
}

func checkText(field, s string, required bool) *Refusal {
	switch {
	case required && s == "":
		return invalid(field, "must not be empty")
	case len(s) > maxText:
		return invalid(field, "must not be longer than %d bytes", maxText)
	case !utf8.ValidString(s):
		return invalid(field, "must be valid UTF-8")
	}
	return nil
}

func invalid(field, format string, args ...any) *Refusal {
	return &Refusal{Code: CodeInvalid, Field: field, Message: fmt.Sprintf(format, args...)}
}

// orZero returns the value of an optional field.
func orZero[T any](field *T) T { return *cmp.Or(field, new(T)) }
