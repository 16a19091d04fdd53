package browser

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// timeout is how long the browser, or a page, has for anything; far longer than it takes. It is shorter than a stream
// of the example, so that a page that waits for a new stream or a free connection is too late.
const timeout = 30 * time.Second

// tab is one page of the browser.
type tab struct {
	*chromium
	ctx context.Context //nolint:containedctx // as in chromium
}

// try runs an action in a tab, and gives up after timeout.
func try[T any](b *tab, action chromedp.Action[T]) (T, error) {
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	return chromedp.Run(ctx, action)
}

// get runs an action that must succeed, and returns its result.
func get[T any](b *tab, action chromedp.Action[T]) T {
	b.t.Helper()
	result, err := try(b, action)
	must(b.t, err)
	return result
}

func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	get(b, chromedp.Steps(steps...))
}

// send returns an action for a command that chromedp has none for.
func send[P, R any](command cdp.Command[P, R], params P) chromedp.Action[chromedp.Void] {
	return chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, command, params)
		return err
	})
}

// visit goes to an address.
func (b *tab) visit(address string) {
	b.t.Helper()
	b.do(chromedp.Navigate(address))
}

// await waits until an expression is true in a page that has loaded. Unlike chromedp.Poll, it goes on if the page is replaced.
func (b *tab) await(what, expression string) {
	b.t.Helper()
	var err error
	if !testkit.Within(timeout, func() (ok bool) {
		ok, err = try(b, chromedp.Evaluate[bool]("document.readyState === 'complete' && !!("+expression+")"))
		return ok
	}) {
		page, _ := try(b, chromedp.Evaluate[string]("location.href + '\\n' + document.body.innerText"))
		b.t.Fatalf("timed out after %v waiting for %s (%v). The page is\n%s", timeout, what, err, page)
	}
}

// sees waits for a text in the page.
func (b *tab) sees(text string) {
	b.t.Helper()
	b.await(strconv.Quote(text), "document.body.innerText.includes("+strconv.Quote(text)+")")
}

// types enters text into the field that has the focus, and then presses a key, such as kb.Enter.
func (b *tab) types(text, key string) {
	b.t.Helper()
	b.await("a field with the focus", "document.activeElement.matches('input')")
	b.do(send(input.InsertText, input.InsertTextParams{Text: text}), chromedp.KeyEvent(key))
}

// click presses the mouse at the middle of an element. Unlike chromedp.Click, it does not scroll to the element, and holds no
// reference to it that a live update could break.
func (b *tab) click(selector string) {
	b.t.Helper()
	element := "document.querySelector(" + strconv.Quote(selector) + ")"
	b.await(selector, element)
	at := get(b, chromedp.Evaluate[[2]float64]("(r => [r.x + r.width / 2, r.y + r.height / 2])("+element+".getBoundingClientRect())"))
	b.do(chromedp.MouseClickXY(at[0], at[1]))
}

// screen sets the width of the screen in CSS pixels, and the colours that the user prefers: light or dark.
func (b *tab) screen(width int, scheme string) {
	b.t.Helper()
	b.do(send(emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{
		Width: int64(width), Height: 800, DeviceScaleFactor: 1, Mobile: width < 600,
	}), send(emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
	}))
}

// look checks a page on small and large screens, in light and dark colours.
func (b *tab) look(name string) {
	b.t.Helper()
	for _, width := range []int{1200, 360} {
		for _, scheme := range []string{"light", "dark"} {
			b.screen(width, scheme)
			b.isReadable(width)
			b.picture(fmt.Sprintf("%s-%d-%s", name, width, scheme))
		}
	}
}

// isReadable checks that all text fits on a screen of that width, and has enough contrast.
func (b *tab) isReadable(width int) {
	b.t.Helper()
	for _, found := range get(b, chromedp.Evaluate[[]string](fmt.Sprintf(findUnreadable, width))) {
		b.t.Error(found)
	}
}

// findUnreadable is a script that returns the texts that stick out of a page of that width, or have a contrast below 4.5, which is
// what WCAG 2 asks for.
const findUnreadable = `(width => {
  const light = colour => {
    const [r, g, b] = colour.match(/[\d.]+/g).map(v => v / 255).map(v => v <= .04045 ? v / 12.92 : ((v + .055) / 1.055) ** 2.4)
    return .2126 * r + .7152 * g + .0722 * b + .05
  }
  const behind = e => getComputedStyle(e).backgroundColor === 'rgba(0, 0, 0, 0)' ? behind(e.parentElement) : getComputedStyle(e).backgroundColor
  const found = document.documentElement.scrollWidth > width ? ['the page scrolls sideways'] : []
  for (const e of document.body.querySelectorAll(':not(script)')) {
    const text = [...e.childNodes].filter(n => n.nodeType === Node.TEXT_NODE).map(n => n.data.trim()).join('')
    if (!text || !e.checkVisibility()) continue
    const {left, right} = e.getBoundingClientRect(), [a, b] = [light(getComputedStyle(e).color), light(behind(e))]
    if (left < 0 || right > width) found.push(text + ' sticks out')
    if (Math.max(a, b) / Math.min(a, b) < 4.5) found.push(text + ' has too little contrast')
  }
  return found
})(%d)`

// picture keeps what the page looks like; `go test -artifacts` says where.
func (b *tab) picture(name string) {
	b.t.Helper()
	must(b.t, os.WriteFile(filepath.Join(b.t.ArtifactDir(), name+".png"), get(b, chromedp.CaptureScreenshot()), 0o600))
}
