package console

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/chancery-project/chancery/test/process"
)

// browser is a tab in a Chromium with an empty profile. It records all requests and console messages.
type browser struct {
	ctx  context.Context
	base string // of the pages, once signed in

	mu                 sync.Mutex
	requests, messages []string
}

func startBrowser(t *testing.T, chromium string) *browser {
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(chromium), chromedp.DisableGPU,
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("hide-scrollbars", true), chromedp.Flag("no-sandbox", os.Geteuid() == 0))
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	t.Cleanup(cancel)
	ctx, stop := chromedp.NewExecAllocator(ctx, options...)
	t.Cleanup(stop)
	b := new(browser)
	b.ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	must(t, chromedp.Listen(b.ctx, func(event any) {
		if e, ok := event.(*network.EventRequestWillBeSent); ok {
			b.record(&b.requests, e.Request.URL)
		}
	}))
	messages := chromedp.Console(b.ctx)
	go func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			b.record(&b.messages, m.Text)
		}
	}()
	b.resize(t, 1280, 800)
	return b
}

func (b *browser) record(list *[]string, s string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	*list = append(*list, s)
}

func (b *browser) recorded(list *[]string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return *list
}

// load performs an action that loads a page, and checks the page's status.
func (b *browser) load(t *testing.T, status int, action chromedp.Action[chromedp.Void]) {
	t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, waitTimeout)
	defer cancel()
	resp, err := chromedp.RunResponse(ctx, action)
	must(t, err)
	if int(resp.Status) != status {
		t.Fatalf("%s: status %d, want %d:\n%s", resp.URL, resp.Status, status, b.text(t, "body"))
	}
}

func (b *browser) open(t *testing.T, page string) {
	t.Helper()
	b.load(t, 200, chromedp.Navigate(b.base+page))
}

func eval[T any](t *testing.T, b *browser, script string, args ...any) T {
	t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](fmt.Sprintf(script, args...)))
	must(t, err)
	return v
}

// text returns the visible text of the first element that matches, with white space collapsed.
func (b *browser) text(t *testing.T, selector string) string {
	t.Helper()
	return strings.Join(strings.Fields(eval[string](t, b, `document.querySelector(%q)?.innerText ?? ""`, selector)), " ")
}

func (b *browser) lacks(t *testing.T, selector string, want []string) error {
	got := b.text(t, selector)
	for _, w := range want {
		if !strings.Contains(strings.ToLower(got), strings.ToLower(w)) {
			return fmt.Errorf("%s lacks %q: %s", selector, w, got)
		}
	}
	return nil
}

func (b *browser) shows(t *testing.T, selector string, want ...string) {
	t.Helper()
	must(t, b.lacks(t, selector, want))
}

// waitFor waits for text on the current page, without loading it again.
func (b *browser) waitFor(t *testing.T, selector string, want ...string) {
	t.Helper()
	process.Eventually(t, waitTimeout, "a live update", func() error { return b.lacks(t, selector, want) })
}

// reloadUntil loads a page until it has the text.
func (b *browser) reloadUntil(t *testing.T, page string, want ...string) {
	t.Helper()
	process.Eventually(t, waitTimeout, "page "+page, func() error {
		b.open(t, page)
		return b.lacks(t, "main", want)
	})
}

func (b *browser) press(t *testing.T, keys string) {
	t.Helper()
	must(t, chromedp.Do(b.ctx, chromedp.KeyEvent(keys)))
}

// tabTo presses Tab until the focus is on an element that matches. Every stop must show a focus ring.
func (b *browser) tabTo(t *testing.T, selector string) {
	t.Helper()
	for range 80 {
		b.press(t, kb.Tab)
		if eval[bool](t, b, `document.activeElement !== document.body &&
			getComputedStyle(document.activeElement).outlineStyle === "none"`) {
			t.Fatalf("no focus ring on %s", eval[string](t, b, `document.activeElement.outerHTML`))
		}
		if b.focused(t, selector) {
			return
		}
	}
	t.Fatalf("Tab does not reach %s", selector)
}

func (b *browser) focused(t *testing.T, selector string) bool {
	return eval[bool](t, b, `document.activeElement.matches(%q)`, selector)
}

// follow tabs to a link, and presses Enter.
func (b *browser) follow(t *testing.T, selector string) {
	t.Helper()
	b.tabTo(t, selector)
	b.load(t, 200, chromedp.KeyEvent(kb.Enter))
}

func (b *browser) resize(t *testing.T, width, height int64) {
	must(t, chromedp.Do(b.ctx, chromedp.EmulateViewport(width, height)))
}

func (b *browser) theme(t *testing.T, name string) {
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: name}}})
	must(t, err)
}

func (b *browser) scripts(t *testing.T, enabled bool) {
	_, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled,
		emulation.SetScriptExecutionDisabledParams{Value: !enabled})
	must(t, err)
}

func (b *browser) screenshot(t *testing.T, name string) {
	dir := os.Getenv("CHANCERY_SCREENSHOTS")
	if dir == "" {
		return
	}
	png, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
	must(t, err)
	must(t, os.MkdirAll(dir, 0o755))
	must(t, os.WriteFile(filepath.Join(dir, name+".png"), png, 0o644))
}

// audit checks the current page in both themes and in a narrow window.
func (b *browser) audit(t *testing.T, name string) {
	t.Helper()
	script, err := os.ReadFile("testdata/audit.js")
	must(t, err)
	check := func(variant string, dark bool) {
		t.Helper()
		for _, fault := range eval[[]string](t, b, "{%s; audit(%t)}", script, dark) {
			t.Errorf("%s, %s: %s", name, variant, fault)
		}
	}
	b.theme(t, "dark")
	check("dark", true)
	b.screenshot(t, name+"-dark")
	b.theme(t, "light")
	check("light", false)
	b.screenshot(t, name+"-light")
	b.resize(t, 380, 800)
	check("narrow", false)
	b.resize(t, 390, 800) // a common phone
	b.screenshot(t, name+"-narrow")
	b.resize(t, 1280, 800)
}
