package console

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The plots' viewBox.
const plotWidth, plotHeight = 600, 100

// plotPoints is about how many points a line has. With more, it would show mostly noise.
const plotPoints = 30

// recently is the time over which a plot's figure is taken.
const recently = 10 * time.Second

// plot shows rates or latencies over time.
type plot struct {
	Title, Hint string
	// Recent is the figure of all lines together, and Top the upper end of the axis.
	Recent, Top string
	Span        string
	Lines       []line
	// Latency is set if the lines are of histograms.
	Latency bool
	// Uncounted names the nodes that are too old for this plot. If all are, it has no lines.
	Uncounted []string
}

type line struct {
	Name  string
	Class string
	// Total is the number of events in the plot, and Figure what the legend says.
	Total  uint64
	Figure string
	// Path and Area are SVG path data.
	Path, Area string

	counter counter
}

func plotsOf(samples []sample, now time.Time, nodes []Node) []plot {
	span, recent := spanOf(samples, now), periodOf(now.Add(-recently), samples...)
	start := now.Add(-span)
	samples = slices.DeleteFunc(slices.Clone(samples), func(s sample) bool { return !s.to.After(start) })
	samples = merged(samples, span/plotPoints)
	old, all := tooOld(nodes)
	plots := []plot{
		{Title: "Logins, tokens", Lines: []line{
			{Name: "logins", Class: "first", counter: logins},
			{Name: "issued", Class: "second", counter: issued},
			{Name: "refreshes", Class: "third", counter: refreshes},
		}},
		{Title: "Errors", Hint: "Failed: a node could not serve it. Refused: the caller's fault.", Uncounted: old, Lines: []line{
			{Name: "failed", Class: "bad", counter: failed}, {Name: "refused", Class: "warning", counter: refused},
		}},
		{Title: "Latency", Hint: "Nodes answer 99% of requests within this time.", Latency: true, Uncounted: old, Lines: []line{
			{Name: "verify", Class: "first", counter: verifyTimes},
			{Name: "issue", Class: "second", counter: issueTimes},
			{Name: "logout", Class: "third", counter: logoutTimes},
		}},
		// Caches keep valid tokens from the nodes, so a high share of invalid ones is no sign of trouble.
		{Title: "Verified by nodes", Hint: "Warm caches answer most valid tokens, which are not counted here.", Lines: []line{
			{Name: "valid", Class: "first", counter: valid}, {Name: "invalid", Class: "unknown", counter: invalid},
		}},
		{Title: "Logouts", Uncounted: old, Lines: []line{{Name: "logouts", Class: "first", counter: logouts}}},
		{Title: "Key rotations", Lines: []line{
			{Name: "at expiry", Class: "first", counter: rotations},
			{Name: "on demand", Class: "second", counter: requestedRotations},
		}},
	}
	for i := range plots {
		if all && plots[i].Uncounted != nil {
			plots[i].Lines = nil
			continue
		}
		plots[i].draw(samples, axis{start, now}, recent)
	}
	return plots
}

// tooOld returns the names of the nodes that answer without counts of requests, and whether no node has any.
func tooOld(nodes []Node) (names []string, all bool) {
	all = true
	for _, n := range nodes {
		if n.activity.GetRequests() != nil {
			all = false
		} else if n.activity != nil {
			names = append(names, n.Member.GetName())
		}
	}
	return names, all
}

// merged adds up consecutive samples that begin in the same step of the clock, so that points keep their values as the
// plot moves.
func merged(samples []sample, step time.Duration) (points []sample) {
	for _, s := range samples {
		last := len(points) - 1
		if last < 0 || !points[last].to.Equal(s.from) || !points[last].from.Truncate(step).Equal(s.from.Truncate(step)) {
			points = append(points, sample{s.from, s.to, maps.Clone(s.events)})
			continue
		}
		points[last].to = s.to
		points[last].events.add(s.events)
	}
	return points
}

// spanOf returns the shortest axis that has room for the samples.
func spanOf(samples []sample, now time.Time) time.Duration {
	for _, span := range []time.Duration{time.Minute, 2 * time.Minute, 5 * time.Minute, 10 * time.Minute} {
		if len(samples) == 0 || now.Sub(samples[0].from) <= span*5/4 {
			return span
		}
	}
	return longestSpan
}

// value returns a rate per second, or a latency in milliseconds. There is no latency without requests.
func (p *plot) value(in period, of ...counter) (_ float64, known bool) {
	if p.Latency {
		return in.p99(of...).Seconds() * 1000, in.total(of...) > 0
	}
	return in.rate(of...), in.measured > 0
}

// text formats a result of value.
func (p *plot) text(value float64, known bool) string {
	switch {
	case !known:
		return "–"
	case !p.Latency:
		return rateText(value)
	case value >= 1000:
		return fmt.Sprintf("%.3g s", value/1000)
	}
	return fmt.Sprintf("%.3g ms", value)
}

// point is the value of a line during a sample.
type point struct {
	from, to time.Time
	value    float64
}

func (p *plot) draw(samples []sample, x axis, recent period) {
	var highest float64
	var counters []counter
	points := make([][]point, len(p.Lines))
	for i, l := range p.Lines {
		counters = append(counters, l.counter)
		for _, s := range samples {
			if value, known := p.value(period{s.events, s.to.Sub(s.from)}, l.counter); known {
				points[i], highest = append(points[i], point{s.from, s.to, value}), max(highest, value)
			}
		}
	}
	top, whole := roundUp(highest), periodOf(x.from, samples...)
	p.Top, p.Recent = p.text(top, true), p.text(p.value(recent, counters...))
	p.Span = fmt.Sprintf("%.0f min", x.to.Sub(x.from).Minutes())
	for i := range p.Lines {
		l := &p.Lines[i]
		l.Total = whole.total(l.counter)
		if l.Figure = number(l.Total); p.Latency {
			l.Figure = p.text(p.value(whole, l.counter))
		}
		l.draw(points[i], x, top)
	}
}

// draw interrupts the line where points are missing.
func (l *line) draw(points []point, times axis, top float64) {
	x := func(t time.Time) float64 { return plotWidth * float64(times.at(t)) / 100 }
	var path, area strings.Builder
	for i, p := range points {
		y := plotHeight * (1 - p.value/top)
		if i == 0 || !p.from.Equal(points[i-1].to) {
			fmt.Fprintf(&path, "M%.1f %.1f", x(p.from), y)
			fmt.Fprintf(&area, "M%.1f %dV%.1f", x(p.from), plotHeight, y)
		}
		next := fmt.Sprintf("L%.1f %.1f", x(p.to), y)
		path.WriteString(next)
		area.WriteString(next)
		if i == len(points)-1 || !p.to.Equal(points[i+1].from) {
			fmt.Fprintf(&area, "V%dZ", plotHeight)
		}
	}
	l.Path, l.Area = path.String(), area.String()
}

// roundUp returns the next of 1, 2, 3, 5, 10, 20 and so on.
func roundUp(rate float64) float64 {
	power := math.Pow(10, math.Floor(math.Log10(max(1, rate))))
	for _, factor := range []float64{1, 2, 3, 5} {
		if rate <= factor*power {
			return factor * power
		}
	}
	return 10 * power
}

func rateText(rate float64) string {
	if rate < 10 {
		return strconv.FormatFloat(math.Round(rate*10)/10, 'f', -1, 64)
	}
	return number(uint64(math.Round(rate)))
}
