//go:build linux

package compare

import (
	"fmt"
	"html"
	"math"
	"strings"
)

// The plot's layout, in pixels.
const (
	plotWidth, margin     = 860, 20
	axisLeft, axisRight   = 440, 790
	plotTop               = 100
	topicHeight           = 30
	rowHeight, barHeight  = 38, 16
	legendHeight, padding = 16, 14
)

// plotStyle has a background of its own, since a page's theme can differ from the system's.
const plotStyle = `<style>
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.title { font-size: 17px; font-weight: 600 }
.topic, .value { font-weight: 600 }
.soft, .tick { font-size: 12px; fill: #59636e }
.tick { text-anchor: middle }
.value { paint-order: stroke; stroke: #fff; stroke-width: 4px }
.behind.value { text-anchor: end }
.paper { fill: #fff } rect.ahead { fill: #0969da } rect.behind { fill: #bc4c00 }
.grid { stroke: #d1d9e0 } .even { stroke: #1f2328; stroke-width: 1.5px }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc } .soft, .tick { fill: #9198a1 } .value { stroke: #0d1117 }
  .paper { fill: #0d1117 } rect.ahead { fill: #4493f8 } rect.behind { fill: #f0883e }
  .grid { stroke: #3d444d } .even { stroke: #f0f6fc }
}
</style>
`

// canvas is a part of an SVG image with a logarithmic axis from low to high.
type canvas struct {
	strings.Builder
	low, high float64
}

func (c *canvas) x(ratio float64) float64 {
	return axisLeft + (axisRight-axisLeft)*math.Log(ratio/c.low)/math.Log(c.high/c.low)
}

func (c *canvas) text(class string, x, y float64, text string) {
	fmt.Fprintf(c, "<text class=%q x=\"%.0f\" y=\"%.0f\">%s</text>\n", class, x, y, html.EscapeString(text))
}

func (c *canvas) rect(class string, x, y, width, height float64) {
	fmt.Fprintf(c, "<rect class=%q x=\"%.1f\" y=\"%.0f\" width=\"%.1f\" height=\"%.0f\"/>\n",
		class, x, y, width, height)
}

func (c *canvas) gridLine(class string, ratio, bottom float64) {
	fmt.Fprintf(c, "<path class=%q d=\"M%.1f %dV%.0f\"/>\n", class, c.x(ratio), plotTop, bottom)
	for _, y := range []float64{plotTop - 6, bottom + legendHeight} {
		c.text("tick", c.x(ratio), y, rounded(ratio, 1)+"×")
	}
}

// bar draws a result in the row that begins at y.
func (c *canvas) bar(res result, y float64) {
	c.text("name", margin, y+15, res.what)
	c.text("soft", margin, y+30, fmt.Sprintf("%s, against %s for %s", res.figure(res.ours), res.figure(res.theirs), res.peer))
	from, to := c.x(min(1, res.ratio())), c.x(max(1, res.ratio()))
	class, label := "ahead", to+6
	if res.ratio() < 1 {
		class, label = "behind", from-6
	}
	y += (rowHeight - barHeight) / 2
	c.rect(class, from, y, to-from, barHeight)
	c.text(class+" value", label, y+13, rounded(res.ratio(), 2)+"×")
}

// plot draws each ratio as a bar that begins at 1.
func (s series) plot() string {
	const title = "Keyquorum relative to its peers"
	c := &canvas{low: 0.3, high: 3}
	for _, res := range s.results {
		c.low, c.high = min(c.low, res.ratio()/2), max(c.high, res.ratio()) // with room for a label on the left
	}
	bars, bottom := &canvas{low: c.low, high: c.high}, float64(plotTop)
	for i, res := range s.results {
		if i == 0 || res.topic != s.results[i-1].topic {
			bars.text("topic", margin, bottom+topicHeight-8, res.topic.String())
			bottom += topicHeight
		}
		bars.bar(res, bottom)
		bottom += rowHeight
	}
	height := bottom + legendHeight + padding
	fmt.Fprintf(c, "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 %d %.0f\" width=\"%[1]d\" role=\"img\">\n",
		plotWidth, height)
	c.WriteString("<title>" + title + "</title>\n" + plotStyle)
	c.rect("paper", 0, 0, plotWidth, height)
	c.text("title", margin, 32, title)
	c.text("soft", margin, 52, "Right of 1× is better. The scale is logarithmic.")
	c.text("soft", margin, 68, fmt.Sprintf("One machine, %s. Keyquorum and etcd have three nodes; Redis is one unreplicated server.", s.mode))
	for _, tick := range []float64{0.03, 0.1, 0.3, 3, 10, 30, 100, 300} {
		if c.low <= tick && tick <= c.high {
			c.gridLine("grid", tick, bottom)
		}
	}
	c.WriteString(bars.String())
	c.gridLine("even", 1, bottom)
	return c.String() + "</svg>\n"
}
