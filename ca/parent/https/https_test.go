package https

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust"
)

// A redirect would carry the credential to another host.
func TestRedirectIsRefused(t *testing.T) {
	var followed bool
	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { followed = true }))
	defer elsewhere.Close()
	s := httptest.NewServer(http.RedirectHandler(elsewhere.URL, http.StatusTemporaryRedirect))
	defer s.Close()
	e, err := New(s.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	err = e.Post(t.Context(), Call{Path: "v1/x", Header: map[string]string{"X-Vault-Token": "t"}, In: 1}, nil)
	if err == nil || !strings.Contains(err.Error(), "not followed") || followed {
		t.Errorf("got %v, followed %v", err, followed)
	}
}

func TestRedirectToAListedHost(t *testing.T) {
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Vault-Token") == "t" {
			io.Copy(w, r.Body)
		}
	})
	active := httptest.NewTLSServer(echo)
	plain := httptest.NewServer(echo)
	defer active.Close()
	defer plain.Close()
	roots := filepath.Join(t.TempDir(), "roots.pem")
	if err := os.WriteFile(roots, trust.EncodeCertificates(active.Certificate()), 0o600); err != nil {
		t.Fatal(err)
	}
	byName := strings.Replace(active.URL, "127.0.0.1", "localhost", 1)
	for _, c := range []struct {
		to, listed string
		status     int
		want       string
	}{
		{active.URL, active.URL, http.StatusTemporaryRedirect, "<nil>"},
		{active.URL, active.Listener.Addr().String(), http.StatusPermanentRedirect, "<nil>"},
		{active.URL, "127.0.0.1", http.StatusTemporaryRedirect, "add the host to redirectHosts"}, // another port
		{active.URL, "*.example", http.StatusTemporaryRedirect, "is not a host"},
		{active.URL, active.URL, http.StatusFound, "not 307 or 308"},
		{plain.URL, plain.Listener.Addr().String(), http.StatusTemporaryRedirect, "does not use https"},
		{byName, byName, http.StatusTemporaryRedirect, "failed to verify certificate"},
	} {
		standby := httptest.NewTLSServer(http.RedirectHandler(c.to, c.status))
		defer standby.Close()
		e, err := New(standby.URL, roots)
		if err == nil {
			e, err = e.With(Options{RedirectHosts: []string{c.listed}})
		}
		var out int
		if err == nil {
			err = e.Post(t.Context(), Call{Header: map[string]string{"X-Vault-Token": "t"}, In: 7}, &out)
		}
		if !strings.Contains(fmt.Sprint(err), c.want) || (out == 7) != (err == nil) {
			t.Errorf("%+v: got %d, %v", c, out, err)
		}
	}
}

// Plain HTTP is allowed only because it stays on the host.
func TestLoopbackUsesNoProxy(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://127.0.0.1:1")
	t.Setenv("HTTP_PROXY", "http://127.0.0.1:1")
	t.Setenv("NO_PROXY", "none.invalid")
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { w.Write([]byte(`{"a": 1, "b": 2}`)) }))
	defer s.Close()
	e, err := New(s.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	var out struct{ A int }
	if err := e.Post(t.Context(), Call{}, &out); err != nil || out.A != 1 {
		t.Error(out, err)
	}
}

func TestStatusKeepsItsBody(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { http.Error(w, "why", http.StatusTeapot) }))
	defer s.Close()
	e, err := New(s.URL+"/base", "")
	if err != nil {
		t.Fatal(err)
	}
	err = e.Post(t.Context(), Call{Path: "v1"}, nil)
	if status, ok := errors.AsType[*StatusError](err); !ok || status.Status != http.StatusTeapot || string(status.Body) != "why\n" {
		t.Errorf("got %v", err)
	}
}

func TestClean(t *testing.T) {
	for in, want := range map[string]string{
		"a\nb\x1b[31m\tc":        "a b [31m c",
		"token s3cret, s3cret":   "token [secret], [secret]",
		"bad \xff utf8":          "bad ? utf8",
		strings.Repeat("x", 999): strings.Repeat("x", maxText) + "...",
	} {
		if got := Clean(in, "s3cret", ""); got != want {
			t.Errorf("%q became %q", in, got)
		}
	}
}
