package browser

import (
	"context"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

var pictureFile = flag.String("picture", "", "write the manual's picture of the console to this file, after five minutes of load")

// The overview of a cluster in two regions, with an application at work, is the picture in the manual: make console-picture.
func TestConsoleShowsAClusterAtWork(t *testing.T) {
	browser := launch(t)
	c := e2e.New(t, 3)
	for i, region := range []string{"eu-central", "eu-central", "eu-west"} {
		c.Nodes[i].Flags = []string{"--region", region}
	}
	c.Found()
	link := run(t, c.Environ(), testkit.Binary(t), "console").Await(t, `^(\S+)\n`)[1]
	app := c.Application()
	load := e2e.StartLoad(t, 1, func(ctx context.Context, _, count int) error { return useSession(ctx, app, count) })
	if *pictureFile != "" {
		<-time.After(5 * time.Minute) // to fill the plots
	}
	load.Await(10)

	b := browser.open(browser.profile())
	b.screen(1200, "light")
	b.visit(link)
	for _, text := range []string{"Writes survive the loss of any 1 of the 3 voters", "eu-west", "up to date"} {
		b.sees(text)
	}
	height := get(b, chromedp.Evaluate[int64]("document.documentElement.scrollHeight"))
	b.do(chromedp.EmulateViewport(1200, height, chromedp.EmulateScale(1.5)))
	b.picture("cluster")
	if *pictureFile != "" {
		must(t, os.WriteFile(*pictureFile, get(b, chromedp.CaptureScreenshot()), 0o644))
	}
	browser.mustBeContent(t)
}

// useSession logs a user in, and uses the session. Some users then refresh it, and some log out.
func useSession(ctx context.Context, app *client.Client, count int) error {
	token, err := app.Issue(ctx, fmt.Sprint("user-", count), nil, client.WithRefresh(0, 0), client.WithTTL(30*time.Second))
	if err != nil {
		return err
	}
	me, err := app.Verify(ctx, token.Reveal())
	switch {
	case err != nil:
	case count%4 == 1:
		_, err = app.Refresh(ctx, token.RevealRefresh())
	case count%10 == 0:
		err = app.Logout(ctx, me)
	}
	return err
}
