package fsm

import (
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
	if r := cmd.check(); r != nil {
		return r
	}
	return nil
}

func checkUserName(s string) *Refusal {
	if err := identity.CheckName(s); err != nil {
		return invalid("user", "%v", err)
	}
	return nil
}

// checkSession accepts an empty id, which is that of the unnamed session.
func checkSession(id string) *Refusal {
	if id == "" {
		return nil
	}
	if err := identity.CheckName(id); err != nil {
		return invalid("session", "%v", err)
	}
	return nil
}

// checkLabel accepts nil, and an empty label.
func checkLabel(label *string) *Refusal {
	if label == nil || *label == "" {
		return nil
	}
	if err := identity.CheckName(*label); err != nil {
		return invalid("label", "%v", err)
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
