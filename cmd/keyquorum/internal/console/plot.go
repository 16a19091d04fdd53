package console

import (
	"fmt"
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

// plot shows rates over time.
type plot struct {
	Title string
	// Rate is the recent sum of all lines, and Top the upper end of the axis, per second.
	Rate, Top string
	Span      string
	Lines     []line
}

type line struct {
	Name  string
	Class string
	// Total is the number of events in the plot.
	Total uint64
	// Path and Area are SVG path data.
	Path, Area string

	counter counter
}

func plotsOf(samples []sample, now time.Time) []plot {
	span := spanOf(samples, now)
	start := now.Add(-span)
	samples = slices.DeleteFunc(slices.Clone(samples), func(s sample) bool { return !s.to.After(start) })
	samples = merged(samples, span/plotPoints)
	plots := []plot{
		{Title: "Logins, tokens", Lines: []line{
			{Name: "logins", Class: "first", counter: logins},
			{Name: "issued", Class: "second", counter: issued},
			{Name: "refreshes", Class: "third", counter: refreshes},
		}},
		{Title: "Verdicts", Lines: []line{
			{Name: "valid", Class: "good", counter: valid}, {Name: "invalid", Class: "bad", counter: invalid},
		}},
		{Title: "Key rotations", Lines: []line{
			{Name: "at expiry", Class: "first", counter: rotations},
			{Name: "on demand", Class: "second", counter: requestedRotations},
		}},
	}
	for i := range plots {
		plots[i].draw(samples, start, span)
	}
	return plots
}

// merged adds up consecutive samples that begin in the same step of the clock, so that points keep their values as the
// plot moves.
func merged(samples []sample, step time.Duration) (points []sample) {
	for _, s := range samples {
		last := len(points) - 1
		if last < 0 || !points[last].to.Equal(s.from) || !points[last].from.Truncate(step).Equal(s.from.Truncate(step)) {
			points = append(points, s)
			continue
		}
		points[last].to = s.to
		for c, n := range s.events {
			points[last].events[c] += n
		}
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

func (p *plot) draw(samples []sample, start time.Time, span time.Duration) {
	const averaged = 10 * time.Second
	var highest, events, seconds float64
	for _, s := range samples {
		recent := s.to.After(start.Add(span - averaged))
		if recent {
			seconds += s.to.Sub(s.from).Seconds()
		}
		for _, l := range p.Lines {
			highest = max(highest, s.rate(l.counter))
			if recent {
				events += float64(s.events[l.counter])
			}
		}
	}
	top := roundUp(highest)
	p.Top, p.Span, p.Rate = rateText(top), fmt.Sprintf("%.0f min", span.Minutes()), "–"
	if seconds > 0 {
		p.Rate = rateText(events / seconds)
	}
	for i := range p.Lines {
		p.Lines[i].draw(samples, start, span, top)
	}
}

// draw interrupts the line where samples are missing.
func (l *line) draw(samples []sample, start time.Time, span time.Duration, top float64) {
	x := func(t time.Time) float64 { return plotWidth * max(0, t.Sub(start).Seconds()) / span.Seconds() }
	var path, area strings.Builder
	for i, s := range samples {
		l.Total += s.events[l.counter]
		y := plotHeight * (1 - s.rate(l.counter)/top)
		if i == 0 || !s.from.Equal(samples[i-1].to) {
			fmt.Fprintf(&path, "M%.1f %.1f", x(s.from), y)
			fmt.Fprintf(&area, "M%.1f %dV%.1f", x(s.from), plotHeight, y)
		}
		point := fmt.Sprintf("L%.1f %.1f", x(s.to), y)
		path.WriteString(point)
		area.WriteString(point)
		if i == len(samples)-1 || !s.to.Equal(samples[i+1].from) {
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
