package consoletest

import (
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// pageSize equals console.PageSize. The console's own tests import this package, so it cannot import the console.
const pageSize = 50

// Browser is signed in to a console.
type Browser struct {
	t       *testing.T
	console http.Handler
	origin  string
	cookie  *http.Cookie
}

// SignIn opens a console's sign-in URL.
func SignIn(t *testing.T, console http.Handler, url string) *Browser {
	w := httptest.NewRecorder()
	console.ServeHTTP(w, httptest.NewRequest(http.MethodGet, url, nil))
	origin, _, _ := strings.Cut(url, "/login")
	return &Browser{t: t, console: console, origin: origin, cookie: w.Result().Cookies()[0]}
}

// Get requests a page, such as "nodes?q=offline".
func (b *Browser) Get(page string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, b.origin+b.cookie.Path+page, nil)
	r.AddCookie(b.cookie)
	w := httptest.NewRecorder()
	b.console.ServeHTTP(w, r)
	return w
}

// lineBreaks matches the markup that only says where a line may break.
var lineBreaks = regexp.MustCompile(`<wbr>|<span class="flag">(.*?)</span>`)

// Read returns a page without its break opportunities. It fails the test if the page lacks one of the wanted texts.
func (b *Browser) Read(page string, want ...string) string {
	b.t.Helper()
	body := lineBreaks.ReplaceAllString(b.Get(page).Body.String(), "$1")
	for _, w := range want {
		if !strings.Contains(body, w) {
			b.t.Errorf("page %q lacks %q:\n%s", page, w, body)
		}
	}
	return body
}

// Matches returns the first group of each match.
func Matches(pattern, body string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(body, -1) {
		all = append(all, html.UnescapeString(m[1]))
	}
	return all
}

// Walk follows the links to the last page and back, and checks that the pages hold exactly the wanted rows.
func Walk(t *testing.T, get func(string, ...string) string, page, rowPattern string, want []string) {
	t.Helper()
	pages := slices.Collect(slices.Chunk(want, pageSize))
	for n, step := 0, 1; ; n += step {
		body := get(page, fmt.Sprintf(">%d–%d of %d<", n*pageSize+1, n*pageSize+len(pages[n]), len(want)))
		if got := Matches(rowPattern, body); !slices.Equal(got, pages[n]) {
			t.Fatalf("page %d has %q; want %q", n+1, got, pages[n])
		}
		next := Matches(`rel="next" href="./(.*?)"`, body)
		previous := Matches(`rel="prev" href="./(.*?)"`, body)
		if (next == nil) != (n == len(pages)-1) || (previous == nil) != (n == 0) {
			t.Fatalf("page %d of %d links to %q and %q", n+1, len(pages), previous, next)
		}
		if next == nil {
			step = -1
		}
		switch {
		case step > 0:
			page = next[0]
		case previous == nil:
			return
		default:
			page = previous[0]
		}
	}
}
