package client

import (
	"crypto/x509"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/trust"
)

// Each of these fails before a connection is attempted.
func TestDialExplainsBadInput(t *testing.T) {
	for _, name := range []string{EnvCredentials, EnvCert, EnvKey, EnvBundle, "SPIFFE_ENDPOINT_SOCKET"} {
		t.Setenv(name, "")
	}
	large := t.TempDir()
	if err := os.WriteFile(filepath.Join(large, "svid.pem"), make([]byte, maxFile+1), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ address, credentials, want string }{
		{"https://127.0.0.1:1", "", "unknown scheme"},
		{"tls://", "", "expected tls://HOST:PORT"},
		{"tls://127.0.0.1", "", "expected tls://HOST:PORT"},
		{"tls://127.0.0.1:1,127.0.0.1:70000", "", "expected tls://HOST:PORT"},
		{"tls://127.0.0.1:1,127.0.0.1:2", "", "needs a client certificate"},
		{"tls://127.0.0.1:1", t.TempDir(), "svid.pem: no such file"},
		{"tls://127.0.0.1:1", large, "larger than 1 MiB"},
		{"tls://127.0.0.1:1", "unix:relative", "invalid agent address"},
	} {
		_, err := Dial(WithOptions(t.Context(), Options{Credentials: c.credentials}), c.address)
		if err == nil || strings.Count(err.Error(), c.want) != 1 {
			t.Errorf("%s: got %v, want %q once", c.address, err, c.want)
		}
	}
}

func TestFederatedRootsDoNotVerifyTheServer(t *testing.T) {
	root := func(name string) *x509.Certificate {
		return &x509.Certificate{URIs: []*url.URL{{Scheme: "spiffe", Host: name}}}
	}
	own, _ := trust.ParseDomain("own")
	roots := []*x509.Certificate{root("partner"), root("own"), {}}
	if got := rootsFor(own, roots); len(got) != 2 || got[0] != roots[1] || got[1] != roots[2] {
		t.Errorf("got %v, want the own and the unnamed root", got)
	}
}

func TestConcurrentWritersLeaveWholeFiles(t *testing.T) {
	dir := t.TempDir()
	content := strings.Repeat("certificate\n", 1000)
	path := filepath.Join(dir, "svid.pem")
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() {
			if err := replace(path, []byte(content)); err != nil {
				t.Error(err)
			}
			if got, err := os.ReadFile(path); string(got) != content {
				t.Errorf("read %d of %d bytes: %v", len(got), len(content), err)
			}
		})
	}
	wg.Wait()
	if all, err := os.ReadDir(dir); len(all) != 1 {
		t.Errorf("the directory has %v: %v", all, err)
	}
}
