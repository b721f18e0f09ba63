package console

import (
	"crypto/rand"
	"crypto/subtle"
	"html/template"
	"net/http"
	"strings"
	"sync"
	"time"
)

// tokenLifetime is how long an unused sign-in URL works.
const tokenLifetime = 15 * time.Minute

const cookieName = "chancery-console"

// session exchanges one-time tokens for a cookie.
//
// Browsers send a host's cookies to all of its ports, where other users may listen. The cookie is therefore limited to
// a random path, which only a signed-in browser learns. The path alone grants nothing.
type session struct {
	origin, path, cookie string
	announce             func(url string)
	templates            *template.Template

	mu      sync.Mutex
	token   string // empty once it is used
	expires time.Time
}

func newSession(port string, announce func(string), templates *template.Template) *session {
	return &session{origin: "http://127.0.0.1:" + port, path: "/" + strings.ToLower(rand.Text()) + "/",
		cookie: rand.Text(), announce: announce, templates: templates}
}

// url returns the current sign-in URL, and whether it had to create one.
func (s *session) url() (url string, created bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if created = s.token == "" || !time.Now().Before(s.expires); created {
		s.token = rand.Text()
		s.expires = time.Now().Add(tokenLifetime)
	}
	return s.origin + "/login?token=" + s.token, created
}

// redeem uses up the token if it is the current one.
func (s *session) redeem(token string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.token == "" || !equal(token, s.token) || !time.Now().Before(s.expires) {
		return false
	}
	s.token = ""
	return true
}

// login exchanges the token in the URL for the cookie, and redirects the browser to the session's path.
func (s *session) login(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Sec-Purpose") != "" { // a prefetch from the address bar would use up the token
		http.Error(w, "A sign-in URL cannot be prefetched.", http.StatusServiceUnavailable)
		return
	}
	if !s.redeem(r.URL.Query().Get("token")) {
		s.refuse(w, "This sign-in URL was already used, or has expired")
		return
	}
	// Strict would withhold the cookie after this redirect, because the browser is started on a file: URL.
	http.SetCookie(w, &http.Cookie{Name: cookieName, Value: s.cookie, Path: s.path, HttpOnly: true,
		SameSite: http.SameSiteLaxMode})
	http.Redirect(w, r, s.path, http.StatusSeeOther)
}

// page returns the name of the requested page, if the request is signed in.
func (s *session) page(r *http.Request) (name string, ok bool) {
	if len(r.URL.Path) < len(s.path) || !equal(r.URL.Path[:len(s.path)], s.path) {
		return "", false
	}
	for _, c := range r.CookiesNamed(cookieName) { // a server on another port may have set more
		if equal(c.Value, s.cookie) {
			return r.URL.Path[len(s.path):], true
		}
	}
	return "", false
}

// refuse serves a page that tells the user to look in the terminal, where it announces a sign-in URL. It announces none
// while the last one is valid, so that requests cannot flood the terminal.
func (s *session) refuse(w http.ResponseWriter, title string) {
	if url, created := s.url(); created {
		s.announce(url)
	}
	render(w, s.templates, http.StatusForbidden, "signin", title)
}

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }
