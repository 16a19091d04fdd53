package browser

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// logInMany logs users in by turns, on one device each. A login makes three audit records, and four if it replaces a session.
func logInMany(t *testing.T, app *client.Client, users, logins int) {
	t.Helper()
	const callers = 100
	labels := []string{"Firefox on Linux", "Safari on iPhone", "Chrome on Windows"}
	var all sync.WaitGroup
	for caller := range callers {
		all.Go(func() {
			for i := caller; i < logins && !t.Failed(); i += callers {
				user := i % users
				if _, err := app.Issue(t.Context(), fmt.Sprintf("customer.%d@example.com", user), nil, client.WithRefresh(0, 0),
					client.InSession(fmt.Sprintf("%022x", user)), client.WithLabel(labels[user%len(labels)])); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
}

// Ada's records are the oldest. At the level deep, a million others follow.
func TestConsoleFindsTheOldestRecords(t *testing.T) {
	browser := launch(t)
	c := e2e.Start(t, 1)
	app := c.Application()
	token, err := app.Issue(t.Context(), "ada", nil, client.WithTTL(time.Hour))
	must(t, err)
	must(t, app.RevokeUser(t.Context(), "ada"))
	logInMany(t, app, 5000, testkit.ByLevel(0, 5000, 251_250))
	head, err := c.Client().AuditHead(t.Context())
	must(t, err)

	b := browser.open(browser.profile())
	b.visit(run(t, c.Environ(), testkit.Binary(t), "console", "--timeout", "2m").Await(t, `^(\S+)\n`)[1])
	b.sees("5,000")
	home := get(b, chromedp.Evaluate[string]("location.href"))
	measure := func(page string, open func()) {
		start, used := time.Now(), e2e.ProcessorTime(t, c.Nodes[0].PID())
		open()
		b.await("the logout's record", "document.querySelector('.records').innerText.includes('REVOKED')")
		t.Logf("%s, with %d records: %v, and %v of the node's processor time", page, head.GetSequence(),
			time.Since(start).Round(time.Millisecond), e2e.ProcessorTime(t, c.Nodes[0].PID())-used)
	}
	for range 3 {
		measure("history", func() { b.visit(home + "user?name=ada") })
		b.follow("token")
		measure("what may have ended it", func() { b.types(token.Reveal(), kb.Enter) })
	}
	for _, page := range [][3]string{
		{"sessions", "sessions", "Next page"},
		{"search", "sessions?prefix=customer.499", "customer.4999@example.com"},
		{"user", "user?name=customer.7@example.com", "KEY_MADE"},
		{"audit", "audit", "Safari on iPhone"},
		{"expiry", "expiry", "Your certificate"},
	} {
		b.visit(home + page[1])
		b.sees(page[2])
		b.look(page[0])
		b.breaksNoWords(page[0])
	}
	browser.mustBeContent(t)
}

func TestConsoleTellsWarmCachesFromFailures(t *testing.T) {
	browser := launch(t)
	c := e2e.Start(t, 3)
	app := c.Application()
	token, err := app.Issue(t.Context(), "ada", nil)
	must(t, err)
	b := browser.open(browser.profile())
	b.visit(run(t, c.Environ(), testkit.Binary(t), "console").Await(t, `^(\S+)\n`)[1])
	plot := func(title string) string {
		return "[...document.querySelectorAll('.plot')].find(p => p.innerText.startsWith('" + title + "'))"
	}

	// The cache answers for the valid token, so the nodes see little but a damaged one.
	damaged := token.Reveal()[:len(token.Reveal())-8] + "AAAAAAAA"
	warm := e2e.StartLoad(t, 1, func(ctx context.Context, _, count int) error {
		if count%10 == 0 {
			_, _ = c.Nodes[0].API().Verify(ctx, &v1.VerifyRequest{Token: damaged})
		}
		_, err := app.Verify(ctx, token.Reveal())
		return err
	})
	b.await("invalid tokens", "parseInt("+plot("Verified")+".querySelector('li.unknown').innerText) >= 30")
	b.await("no sign of trouble", "document.querySelector('.verdict.good') && !document.querySelector('#overview .bad, .plot .warning')")
	b.look("warm")
	b.breaksNoWords("warm")
	warm.Stop()

	survivor := c.Followers()[0]
	for _, n := range c.Nodes {
		if n != survivor {
			n.Kill()
		}
	}
	var calls sync.WaitGroup
	t.Cleanup(calls.Wait)
	api := c.ClientOf([]string{survivor.Addr()}, rpcclient.WithTimeout(2*time.Second))
	e2e.StartLoad(t, 1, func(context.Context, int, int) error { // 50 a second
		calls.Go(func() { _, _ = api.Issue(t.Context(), &v1.IssueRequest{User: "bob"}) })
		return nil
	})
	b.await("40 errors a second", "parseInt("+plot("Errors")+".querySelector('.head b').innerText) >= 40")
	b.sees("Requests fail")
	b.await("the runbook", "document.querySelector('.verdict.bad .runbook').href.endsWith('quorum-lost.md')")
	b.look("failing")
	b.breaksNoWords("failing")
	browser.mustBeContent(t)
}

// breaksNoWords checks the tables in a window that is just wide enough for their columns.
func (b *tab) breaksNoWords(name string) {
	b.t.Helper()
	const width = 920
	b.screen(width, "light")
	b.isReadable(width)
	b.picture(fmt.Sprint(name, "-", width))
	if broken := get(b, chromedp.Evaluate[[]string](findBrokenWords)); len(broken) > 0 {
		b.t.Errorf("%s has a line break in %d words, such as %s", name, len(broken), broken[0])
	}
}

const findBrokenWords = `[...document.querySelectorAll('td, td *')].flatMap(e => [...e.childNodes])
  .filter(n => n.nodeType === Node.TEXT_NODE).flatMap(n => [...n.data.matchAll(/[^\s-]+/g)].filter(word => {
    const range = new Range()
    range.setStart(n, word.index)
    range.setEnd(n, word.index + word[0].length)
    return range.getClientRects().length > 1
  }).map(word => word[0]))`
