package fsm

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// ledger is a model of docs/reference/refresh-tokens.md that shares no logic with the FSM. It lists tokens instead of counting them, and
// takes ids and numbers from the FSM's results.
type ledger struct {
	now        time.Time
	devices    map[SessionName]*device
	perUser    int
	maxSession time.Duration
	deadline   time.Time
	closed     bool
	marked     map[string]bool
	// dead has the keys and lasting ids that the present step has ended.
	dead []KeyID
}

// device is a session. It cannot refresh if its secret is zero.
type device struct {
	login            Login
	secret, lasting  KeyID
	begun, used, end time.Time
	replaced         bool
	current          uint64
	offers, given    []uint64
	offered          time.Time
	received         bool
	// keys has the last expiry of each key's access tokens.
	keys map[KeyID]time.Time
}

func earlier(a, b time.Time) time.Time { return slices.MinFunc([]time.Time{a, b}, time.Time.Compare) }

func (d *device) refreshes() bool { return d != nil && !d.secret.IsZero() }

func (d *device) until() time.Time {
	return earlier(d.end, d.used.Add(cmp.Or(d.login.Idle, MaxSessionLifetime))).Truncate(time.Second)
}

func (d *device) overAt(t time.Time) bool { return d.refreshes() && !t.Before(d.until()) }

// names returns the sessions of a user in order; those of all users for an empty one.
func (l *ledger) names(user string) []SessionName {
	all := slices.SortedFunc(maps.Keys(l.devices), func(a, b SessionName) int {
		return cmp.Or(cmp.Compare(a.User, b.User), cmp.Compare(a.Session, b.Session))
	})
	return slices.DeleteFunc(all, func(n SessionName) bool { return user != "" && n.User != user })
}

func (l *ledger) mark(user string) { l.marked[user] = !l.deadline.IsZero() && !l.closed }

func (l *ledger) closeAdoption() {
	l.closed = !l.deadline.IsZero()
	clear(l.marked)
}

func (l *ledger) endKeys(d *device) {
	l.dead = slices.AppendSeq(l.dead, maps.Keys(d.keys))
	clear(d.keys)
}

func (l *ledger) end(name SessionName) {
	if d := l.devices[name]; d != nil {
		l.endKeys(d)
		l.dead = append(l.dead, d.lasting)
		delete(l.devices, name)
		if !d.login.LegacyExpires.IsZero() {
			l.mark(name.User)
		}
	}
}

func (l *ledger) begin(name SessionName) *device {
	d := &device{begun: l.now, replaced: l.devices[name] != nil, keys: map[KeyID]time.Time{}}
	l.end(name)
	for all := l.names(name.User); len(all) >= l.perUser; all = l.names(name.User) {
		if i := slices.IndexFunc(all, func(n SessionName) bool { return l.devices[n].overAt(l.now) }); i >= 0 {
			l.end(all[i])
		} else {
			l.end(slices.MinFunc(all, func(a, b SessionName) int { return l.devices[a].used.Compare(l.devices[b].used) }))
		}
	}
	l.devices[name] = d
	return d
}

// admit says how a login turns out.
func (l *ledger) admit(op Login) (string, Code) {
	d, legacy := l.devices[SessionName{op.User, op.Session}], !op.LegacyExpires.IsZero()
	if why, code := l.refuseLegacy(op); legacy && code != 0 {
		return why, code
	}
	switch {
	case op.Max > l.maxSession:
		return "too long", CodeInvalid
	case d.refreshes() && !d.overAt(l.now) && op.Request != 0 && op.Request == d.login.Request:
		return "repeat", 0
	case d != nil && legacy:
		return "taken", CodeSessionEnded
	case legacy:
		return "adopted", 0
	}
	return "login", 0
}

func (l *ledger) refuseLegacy(op Login) (string, Code) {
	switch {
	case l.deadline.IsZero():
		return "never opened", CodeAdoption
	case l.closed || !l.now.Before(l.deadline):
		return "too late", CodeSessionEnded
	case l.marked[op.User]:
		return "marked", CodeSessionEnded
	case !op.LegacyExpires.After(l.now):
		return "legacy expired", CodeSessionEnded
	}
	return "", 0
}

// judge names the row of the rule's table.
func (l *ledger) judge(d *device, number uint64) string {
	quiet := l.now.Sub(d.offered) > 5*time.Minute
	if slices.Contains(d.offers, number) {
		if d.received = !quiet; quiet {
			d.current, d.offers = number, nil
			return "promoted"
		}
		return "received"
	}
	switch {
	case number != d.current:
		return "spent"
	case !d.received:
		return "retry"
	case quiet:
		return "overtaken"
	}
	return "straggler"
}

func (l *ledger) setTime(to time.Time) {
	l.now = to
	for name, d := range l.devices {
		switch {
		case !d.used.After(to):
		case !d.refreshes():
			l.end(name)
		default:
			l.endKeys(d)
			begun := earlier(d.begun, to)
			d.end = d.end.Add(begun.Truncate(time.Second).Sub(d.begun.Truncate(time.Second)))
			d.begun, d.used, d.offered = begun, to, earlier(d.offered, to)
		}
	}
}
