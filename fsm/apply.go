package fsm

import "slices"

// entry applies the commands of an entry in order. All of them have the same time.
func (d *draft) entry(position uint64, e Entry) []Result {
	d.changed = true
	d.position = position
	d.timed = !e.Time.IsZero() && d.now-e.Time.UnixMilli() <= MaxAhead.Milliseconds()
	if d.timed {
		d.now, d.dated = max(d.now, e.Time.UnixMilli()), position
	}
	results := make([]Result, len(e.Commands))
	ticks, recorded := false, len(d.trail.entries)
	for i := range e.Commands {
		d.command(&e.Commands[i], &results[i])
		if _, tick := e.Commands[i].Op.(Tick); tick {
			ticks = true
		}
		if i == 0 { // the others probably have as many audit records; a login has 3
			each := min(len(d.trail.entries)-recorded, 3)
			d.trail.entries = slices.Grow(d.trail.entries, each*(len(e.Commands)-1))
		}
	}
	if ticks {
		d.digests = append(d.digests, digestAt{position, d.digest()})
	}
	return results
}

func (d *draft) command(c *Command, r *Result) {
	d.trail.origin = c.Origin
	refusal := d.check(c)
	if refusal == nil {
		refusal = c.Op.apply(d, r)
	}
	if refusal != nil {
		*r = Result{Err: refusal}
	}
	r.Position, r.Revision = d.position, d.revision
	if hasTrait(c.Op, binds|mayBind) {
		r.Verifiers = d.Verifiers()
	}
}

// check returns a refusal that does not depend on a session, or nil.
func (d *draft) check(c *Command) *Refusal {
	founding := hasTrait(c.Op, founds)
	switch {
	case founding && d.Founded():
		return &Refusal{Code: CodeFounded, Message: "the cluster has been founded already"}
	case !founding && !d.Founded():
		return &Refusal{Code: CodeNotFounded, Message: "the cluster has not been founded yet"}
	case RequiredFormat(c.Op) > d.Format():
		return &Refusal{Code: CodeFormat, Message: `the cluster's format is too old for this: run "keyquorum upgrade"`}
	case NeedsTime(c.Op) && !d.timed:
		return &Refusal{Code: CodeNeedTime, Message: "the cluster's time is not known"}
	}
	if hasTrait(c.Op, issues) && d.endAfter != 0 {
		return &Refusal{Code: CodeNeedTime, Message: "the cluster's time was set back, and tokens that are dated ahead are being ended: try again in a few seconds"}
	}
	if r := c.check(); r != nil {
		return r
	}
	if r := d.checkCaller(); r != nil {
		return r
	}
	return d.checkCandidates(c.Op)
}
