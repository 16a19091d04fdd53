package browser

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/test/chaos/report"
)

// The report of a chaos run is read on phones and on large screens, in light and in dark colours.
func TestReportWithABrowser(t *testing.T) {
	short, hour := report.Sample(5*time.Minute), report.Sample(time.Hour)
	short.Violations = []report.Violation{{
		Promise: "P2", What: "A token was accepted after its key had been revoked.", At: 2 * time.Minute,
		Calls: []report.Call{
			{Kind: "revoke", User: "ada", Node: "client", Outcome: "ok", From: 118 * time.Second, To: 119 * time.Second},
			{Kind: "verify", User: "ada", Node: "node2", Outcome: "ok", Details: "valid, key 1841", From: 2 * time.Minute, To: 2 * time.Minute},
		},
	}}
	browser := launch(t)
	b := browser.open(browser.profile())
	for name, r := range map[string]*report.Report{"broken": short, "hour": hour} {
		dir := t.TempDir()
		must(t, r.Write(dir))
		for _, width := range []int{390, 1280} {
			for _, scheme := range []string{"light", "dark"} {
				t.Run(fmt.Sprintf("%s-%d-%s", name, width, scheme), func(t *testing.T) {
					b.t = t
					b.screen(width, scheme)
					b.visit("file://" + filepath.Join(dir, "report.html"))
					b.checkReport(r, width)
				})
			}
		}
	}
	browser.mustBeContent(t)
}

func (b *tab) checkReport(r *report.Report, width int) {
	b.t.Helper()
	_, sentence := r.Verdict()
	b.await("the verdict at the top", fmt.Sprintf("(h => h.innerText === %q && h.getBoundingClientRect().bottom < 400)(document.querySelector('h1'))", sentence))
	for _, v := range r.Violations {
		for _, c := range v.Calls {
			b.sees(c.Kind + " " + c.User)
			b.sees(c.Details)
		}
	}
	b.isReadable(width)
	b.picture("top")
	b.await("the time line", "[document.querySelector('#timeline').scrollIntoView()]")
	b.click("#faults a:nth-child(3)")
	b.await("the fault's text", fmt.Sprintf("document.querySelector('#now').innerText.includes(%q)", r.Faults[2].What))
	b.picture("fault")
}
