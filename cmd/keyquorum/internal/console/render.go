package console

import (
	"bytes"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
)

//go:embed web
var web embed.FS

// templates are parsed on first use, so that other commands do not pay for it.
var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Funcs(template.FuncMap{
		"exact": cli.Exact, "number": number, "binding": cli.Binding,
	}).ParseFS(web, "web/*.html"))
})

// visit is a request for a page.
type visit struct {
	w       http.ResponseWriter
	r       *http.Request
	cluster *snapshot
}

// frame is what all pages have around their content.
type frame struct {
	Title string
	// Tab is the path of the current item in the navigation.
	Tab string
	// Live pages reload their parts that have data-live.
	Live   bool
	Health Health
}

func (v *visit) frame(title, tab string, live bool) frame {
	return frame{Title: title, Tab: tab, Live: live, Health: v.cluster.health}
}

// Summary is the health in a word or two.
func (h Health) Summary() string {
	if h.Level == Good && len(h.Warnings) > 0 {
		return "Healthy, with warnings"
	}
	return map[Level]string{
		Good: "Healthy", Warning: "Needs attention", Bad: "Unavailable", Unknown: "Health unknown",
	}[h.Level]
}

func render[Page any](v *visit, name string, page Page) {
	var text bytes.Buffer
	if err := templates().ExecuteTemplate(&text, name+".html", page); err != nil {
		http.Error(v.w, "The page has a bug. Please report it: "+err.Error(), http.StatusInternalServerError)
		return
	}
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = text.WriteTo(v.w) // the browser may have left
}

// moment is a time as pages show it.
type moment struct {
	time.Time
	now time.Time
}

// momentOf returns nil for no time.
func momentOf(t *timestamppb.Timestamp, now time.Time) *moment {
	if t == nil {
		return nil
	}
	return &moment{t.AsTime(), now}
}

// Stamp returns the time in UTC, without its zone.
func (m moment) Stamp() string { return m.UTC().Format(time.DateTime) }

// Relative returns a text such as "in 3 days" or "5 min ago".
func (m moment) Relative() string {
	switch d := m.Sub(m.now); {
	case d.Abs() < time.Second:
		return "now"
	case d < 0:
		return roughly(-d) + " ago"
	default:
		return "in " + roughly(d)
	}
}

func roughly(d time.Duration) string {
	const day = 24 * time.Hour
	in := func(unit time.Duration) int64 { return int64(d.Round(unit) / unit) }
	switch {
	case d < 90*time.Second:
		return fmt.Sprintf("%d s", in(time.Second))
	case d < 90*time.Minute:
		return fmt.Sprintf("%d min", in(time.Minute))
	case d < 2*day:
		return fmt.Sprintf("%d h", in(time.Hour))
	case d < 730*day:
		return fmt.Sprintf("%d days", in(day))
	}
	return fmt.Sprintf("%d years", in(365*day))
}

// number groups digits by thousands.
func number(n uint64) string {
	if n < 1000 {
		return strconv.FormatUint(n, 10)
	}
	return fmt.Sprintf("%s,%03d", number(n/1000), n%1000)
}
