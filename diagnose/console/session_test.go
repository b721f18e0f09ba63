package console

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// newConsole returns a console whose server is not running, and the URLs that it announces.
func newConsole(t *testing.T, extensions ...Extension) (*Console, *[]string) {
	announced := new([]string)
	c, err := Listen(Config{Admin: filepath.Join(t.TempDir(), "admin.sock"), Extensions: extensions,
		Announce: func(url string) { *announced = append(*announced, url) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.listener.Close(); c.servers.close() })
	return c, announced
}

func request(c *Console, url string, change ...func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, url, nil)
	w := httptest.NewRecorder()
	for _, f := range change {
		f(r)
	}
	c.ServeHTTP(w, r)
	return w
}

func TestGuardsDoNotUseUpTheToken(t *testing.T) {
	c, announced := newConsole(t)
	url := c.URL()
	for name, x := range map[string]struct {
		change func(*http.Request)
		want   int
	}{
		"another host": {func(r *http.Request) { r.Host = "rebound.example:" + c.port }, 421},
		"another port": {func(r *http.Request) { r.Host = "127.0.0.1:1" }, 421},
		"no port":      {func(r *http.Request) { r.Host = "127.0.0.1" }, 421},
		"POST":         {func(r *http.Request) { r.Method = http.MethodPost }, 405},
		"HEAD":         {func(r *http.Request) { r.Method = http.MethodHead }, 405},
		"prefetch":     {func(r *http.Request) { r.Header.Set("Sec-Purpose", "prefetch") }, 503},
		"wrong token":  {func(r *http.Request) { r.URL.RawQuery += "A" }, 403},
		"no token":     {func(r *http.Request) { r.URL.RawQuery = "" }, 403},
	} {
		w := request(c, url, x.change)
		if w.Code != x.want || w.Header().Get("Set-Cookie") != "" {
			t.Errorf("%s: status %d, headers %v; want %d and no cookie", name, w.Code, w.Header(), x.want)
		}
		if !strings.HasPrefix(w.Header().Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: no Content-Security-Policy", name)
		}
	}
	if w := request(c, url); w.Code != http.StatusSeeOther || len(*announced) > 0 {
		t.Errorf("status %d, announced %q; want the first URL to work still", w.Code, *announced)
	}
}

func TestPagesNeedTheCookieAndThePath(t *testing.T) {
	c, announced := newConsole(t, greeter)
	login := request(c, c.URL()).Result()
	cookie := login.Cookies()[0]
	base := c.session.origin + login.Header.Get("Location")
	if !cookie.HttpOnly || cookie.SameSite != http.SameSiteLaxMode || len(cookie.Path) < 20 {
		t.Errorf("cookie %v", cookie)
	}
	signedIn := func(r *http.Request) { r.AddCookie(cookie) }
	forged := func(r *http.Request) { r.AddCookie(&http.Cookie{Name: cookie.Name, Value: "forged"}) }
	if w := request(c, c.session.origin+"/login?token="); w.Code != http.StatusForbidden {
		t.Errorf("an empty token after the sign-in: status %d", w.Code)
	}
	for _, p := range c.pages {
		for _, w := range []*httptest.ResponseRecorder{
			request(c, base+p.Path), request(c, base+p.Path, forged), request(c, c.session.origin+"/"+p.Path, signedIn),
		} {
			body := w.Body.String()
			if w.Code != http.StatusForbidden || strings.Contains(body, cookie.Path) || strings.Contains(body, "token=") {
				t.Errorf("page %q: status %d: %s", p.Path, w.Code, body)
			}
		}
		w := request(c, base+p.Path, forged, signedIn)
		if w.Code != http.StatusBadGateway || !strings.Contains(w.Body.String(), "is not listening on") {
			t.Errorf("page %q without a server: status %d: %s", p.Path, w.Code, w.Body)
		}
	}
	if w := request(c, base+"nothing", signedIn); w.Code != http.StatusNotFound {
		t.Errorf("an unknown page has status %d", w.Code)
	}
	if len(*announced) != 1 {
		t.Errorf("announced %d URLs, want 1", len(*announced))
	}
}

func TestTokenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSession("1", nil, nil)
		url, _ := s.url()
		time.Sleep(tokenLifetime)
		if _, token, _ := strings.Cut(url, "token="); s.redeem(token) {
			t.Error("an expired token was accepted")
		}
		if next, created := s.url(); !created || next == url {
			t.Error("the expired token was not replaced")
		}
	})
}
