package admin

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/identity"
)

func (f *Recovery) checkKept() (faults []string) {
	if f.KeepAllAPITokens && len(f.KeepAPIToken) > 0 {
		faults = append(faults, "--keep-all-api-tokens: cannot be used with --keep-api-token: leave one out")
	}
	if slices.ContainsFunc(f.KeepAPIToken, func(text string) bool { _, _, whole := identity.ParseAPIToken(text); return whole }) {
		faults = append(faults, `--keep-api-token: takes names or ids, not tokens: "keyquorum backup show" lists them`)
	}
	return faults
}

// chooseAPITokens returns the ids of the backup's API tokens that stay, and the names of the others that work now.
func (f *Recovery) chooseAPITokens(all []fsm.APIToken, now time.Time) (kept, revoked []string, err error) {
	for _, wanted := range f.KeepAPIToken {
		id, err := findAPIToken(all, wanted, now)
		if err != nil && !identity.IsAPITokenID(wanted) {
			return nil, nil, cli.Usagef("--keep-api-token: %v", err)
		} else if err != nil {
			return nil, nil, fmt.Errorf("--keep-api-token: %w", err)
		}
		kept = append(kept, id)
	}
	for _, t := range all {
		if f.KeepAllAPITokens {
			kept = append(kept, t.ID)
		} else if unexpired(t, now) && !slices.Contains(kept, t.ID) {
			revoked = append(revoked, cmp.Or(t.Name, t.ID))
		}
	}
	slices.Sort(revoked)
	return kept, revoked, nil
}

// findAPIToken returns the id that an id or a name means. It refuses a name that several tokens have: one may have
// replaced the other after a leak.
func findAPIToken(all []fsm.APIToken, wanted string, now time.Time) (string, error) {
	var ids []string
	for _, t := range all {
		if t.ID == wanted {
			return t.ID, nil
		}
		if t.Name == wanted && unexpired(t, now) {
			ids = append(ids, t.ID)
		}
	}
	switch len(ids) {
	case 0: // a mistyped token is cut off before its secret
		return "", fmt.Errorf(`%.20q is unknown, has expired, or was revoked: "keyquorum backup show" lists the names and ids`, wanted)
	case 1:
		return ids[0], nil
	}
	return "", fmt.Errorf("%d API tokens are called %q: give the ids of those to keep, out of %s", len(ids), wanted, cli.Both(ids))
}

func unexpired(t fsm.APIToken, now time.Time) bool { return t.Expires.IsZero() || t.Expires.After(now) }

// Revoked returns the names of the working API tokens that the plan revokes.
func (f *Recovery) Revoked() []string { return f.revoked }

// WarnOfLockout says which applications the plan locks out, if any.
func (f *Recovery) WarnOfLockout(s *cli.Session) {
	if len(f.revoked) > 0 {
		s.Warnf("this recovery locks out the applications with these API tokens, which it revokes: %s. "+
			"--keep-all-api-tokens or --keep-api-token NAME would keep them", cli.Both(f.revoked))
	}
}

// PrintConsequences says what the operator must do after the recovery, and last which applications are locked out.
func (f *Recovery) PrintConsequences(s *cli.Session) {
	if s.JSON {
		return
	}
	if f.KeepSessions {
		s.Out.Printf("Repeat all logouts and revocations since %s.\n", cli.Stamp(f.lossAfter))
	}
	if f.KeepAllAPITokens {
		s.Out.Printf("Revoke again any API token that was revoked after the backup, and replace any that was created after it: " +
			"see \"keyquorum api-token\".\n")
	}
	if len(f.revoked) == 0 {
		return
	}
	s.Out.Printf("\n%s\n", s.Out.Paint(cli.Bold, "Applications are locked out."))
	s.Out.Paragraph(`The recovery revokes these API tokens: %s. Give each application a new one from "keyquorum api-token create". `+
		`Or empty the nodes' data directories, and recover again with --keep-all-api-tokens: see "Repeating a recovery" in `+
		`docs/runbooks/recover-cluster.md.`, cli.Both(f.revoked))
}
