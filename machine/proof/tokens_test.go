package proof

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func TestFileToken(t *testing.T) {
	for _, text := range []string{
		"a.b.c", "\ufeffa.b.c\r\n", `"a.b.c"` + "\n", "a.b\n.c", "\xff\xfea\x00.\x00b\x00.\x00c\x00\r\x00\n\x00",
	} {
		if got, err := FileToken(tokentest.File(t, []byte(text))); got != "a.b.c" || err != nil {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "secret", `{"id_token": "secret.b.c"}`} {
		if _, err := FileToken(tokentest.File(t, []byte(text))); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

func TestGCEToken(t *testing.T) {
	mock := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Metadata-Flavor") != "Google" || r.FormValue("format") != "full" ||
			r.URL.Path != "/computeMetadata/v1/instance/service-accounts/default/identity" ||
			r.FormValue("audience") != "https://ca/?a&b" {
			http.NotFound(w, r)
			return
		}
		fmt.Fprint(w, "a.b.c")
	}))
	defer mock.Close()
	t.Setenv("GCE_METADATA_HOST", mock.Listener.Addr().String())
	if got, err := GCEToken(t.Context(), "https://ca/?a&b"); got != "a.b.c" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := GCEToken(t.Context(), "other"); err == nil || !strings.Contains(err.Error(), "service account") {
		t.Errorf("got %v", err)
	}
}

func TestGitHubToken(t *testing.T) {
	mock := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer secret" || r.URL.RawQuery != "api-version=2&audience=chancery" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprint(w, `{"value": "a.b.c"}`)
	}))
	defer mock.Close()
	t.Setenv("ACTIONS_ID_TOKEN_REQUEST_URL", mock.URL+"/token?api-version=2")
	for secret, want := range map[string]string{"secret": "a.b.c <nil>", "wrong": "status 403", "": "id-token: write"} {
		t.Setenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN", secret)
		token, err := GitHubToken(t.Context(), "chancery")
		if got := fmt.Sprint(token, " ", err); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
