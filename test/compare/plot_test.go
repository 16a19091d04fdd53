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
	plotWidth, margin   = 820, 20
	axisLeft, axisRight = 370, 760
	plotTop             = 72
	rowHeight           = 44
	barHeight           = 14
)

// plotStyle has a background of its own, since a page's theme can differ from the system's.
const plotStyle = `<style>
svg { --paper: #fff; --ink: #1f2328; --soft: #59636e; --grid: #d1d9e0; --bar0: #0969da; --bar1: #d4760a }
@media (prefers-color-scheme: dark) {
  svg { --paper: #0d1117; --ink: #f0f6fc; --soft: #9198a1; --grid: #3d444d; --bar0: #4493f8; --bar1: #f0a040 }
}
text { font: 13px system-ui, sans-serif; fill: var(--ink) }
.title { font-size: 16px; font-weight: 600 }
.soft, .tick { font-size: 12px; fill: var(--soft) }
.tick { text-anchor: middle }
.value { font-size: 12px; paint-order: stroke; stroke: var(--paper); stroke-width: 4px }
.paper { fill: var(--paper) } .bar0 { fill: var(--bar0) } .bar1 { fill: var(--bar1) }
.grid { stroke: var(--grid) } .even { stroke: var(--ink) }
</style>
`

// canvas is an SVG image with a logarithmic axis from low to high.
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
	c.text("tick", c.x(ratio), bottom+16, rounded(ratio, 1)+"×")
}

// plot draws each ratio as a bar that begins at 1.
func (r report) plot() string {
	const title = "Keyquorum relative to its peers"
	c := &canvas{low: 0.5, high: 2}
	for _, s := range r.series {
		for _, res := range s.results {
			c.low, c.high = min(c.low, res.ratio()), max(c.high, res.ratio())
		}
	}
	bottom := float64(plotTop + rowHeight*len(r.series[0].results))
	fmt.Fprintf(c, "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 %d %.0f\" width=\"%[1]d\" role=\"img\">\n",
		plotWidth, bottom+32)
	c.WriteString("<title>" + title + "</title>\n" + plotStyle)
	c.rect("paper", 0, 0, plotWidth, bottom+32)
	c.text("title", margin, 30, title)
	c.text("soft", margin, 50, "Right of 1× is better: faster, or less memory. The scale is logarithmic.")
	for _, tick := range []float64{0.03, 0.1, 0.3, 3, 10, 30, 100, 300} {
		if c.low <= tick && tick <= c.high {
			c.gridLine("grid", tick, bottom)
		}
	}
	for i, res := range r.series[0].results {
		c.text("name", margin, float64(plotTop+rowHeight*i+18), res.what)
		c.text("soft", margin, float64(plotTop+rowHeight*i+34), "against "+res.peer)
	}
	for k, s := range r.series {
		class, legend := fmt.Sprint("bar", k), float64(600+115*k)
		c.rect(class, legend, 19, 12, 12)
		c.text("name", legend+18, 30, s.mode.String())
		for i, res := range s.results {
			y := float64(plotTop + rowHeight*i + 7 + (barHeight+1)*k)
			from, to := c.x(min(1, res.ratio())), c.x(max(1, res.ratio()))
			c.rect(class, from, y, to-from, barHeight)
			c.text("value", to+6, y+11, rounded(res.ratio(), 2)+"×")
		}
	}
	c.gridLine("even", 1, bottom)
	return c.String() + "</svg>\n"
}
