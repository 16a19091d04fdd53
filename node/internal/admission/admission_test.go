package admission_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node/internal/admission"
)

// leader has the errors of a node's parts, and records what is proposed.
type leader struct {
	disk, audit, log error
	proposed         []string
}

func (l *leader) CheckIssue() error { return l.disk }
func (l *leader) Failing() error    { return l.audit }

func (l *leader) Propose(_ context.Context, cmd fsm.Command) (fsm.Result, error) {
	l.proposed = append(l.proposed, strings.TrimPrefix(fmt.Sprintf("%T", cmd.Op), "fsm."))
	return fsm.Result{}, l.log
}

func TestWhatReachesTheLog(t *testing.T) {
	full, unaudited := leader{disk: fault.ErrDiskSpace}, leader{audit: fault.ErrAudit}
	for name, c := range map[string]struct {
		leader   leader
		op       fsm.Op
		proposed string
		err      error
	}{
		"a token":                            {leader{}, fsm.Issue{}, "Issue", nil},
		"a token on a full disk":             {full, fsm.Issue{}, "", fault.ErrDiskSpace},
		"a login on a full disk":             {full, fsm.Login{}, "", fault.ErrDiskSpace},
		"a refresh on a full disk":           {full, fsm.Refresh{}, "", fault.ErrDiskSpace},
		"a logout on a full disk":            {full, fsm.Revoke{}, "Revoke", nil},
		"a logout without audit":             {unaudited, fsm.Revoke{}, "", fault.ErrAudit},
		"a tick without audit":               {unaudited, fsm.Tick{}, "Tick", nil},
		"a newer format":                     {leader{}, fsm.Login{}, "Tick Login", nil},
		"a newer format, on a former leader": {leader{log: fault.ErrNotLeader}, fsm.Login{}, "Tick", fault.ErrNoLeader},
	} {
		l := &c.leader
		gate := admission.Gate{Log: l, State: fsm.New(fsm.Config{}), Disk: l, Audit: l}
		_, err := gate.Propose(t.Context(), fsm.Command{Op: c.op})
		if got := strings.Join(l.proposed, " "); got != c.proposed || !errors.Is(err, c.err) {
			t.Errorf("%s: proposed %q with error %v, want %q and %v", name, got, err, c.proposed, c.err)
		}
	}
}
