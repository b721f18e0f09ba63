// This example gives identities to your own Go tests. It needs only the chancery binary and go-spiffe.

package gotest

import (
	"cmp"
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
)

func TestOnlyTheShopMayCallBilling(t *testing.T) {
	ca := startCA(t)
	billing, roots := ca.mint(t, "/billing")
	shop, _ := ca.mint(t, "/shop")
	stranger, _ := ca.mint(t, "/stranger")

	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Listener = tls.NewListener(server.Listener,
		tlsconfig.MTLSServerConfig(billing, roots, tlsconfig.AuthorizeID(shop.ID)))
	server.Start()
	defer server.Close()

	for caller, allowed := range map[*x509svid.SVID]bool{shop: true, stranger: false} {
		client := http.Client{Transport: &http.Transport{
			TLSClientConfig: tlsconfig.MTLSClientConfig(caller, roots, tlsconfig.AuthorizeID(billing.ID)),
		}}
		response, err := client.Get("https://" + server.Listener.Addr().String())
		if err == nil {
			response.Body.Close()
		}
		if (err == nil) != allowed {
			t.Errorf("%s is allowed: %t, but its call returned %v", caller.ID, allowed, err)
		}
	}
}

// testCA is a running `chancery dev`.
type testCA struct{ binary, socket string }

// startCA starts a CA that ends with the test.
func startCA(t *testing.T) testCA {
	t.Helper()
	binary, err := exec.LookPath(cmp.Or(os.Getenv("CHANCERY_BIN"), "chancery"))
	if err != nil && os.Getenv("CI") == "" {
		t.Skip("put chancery on the PATH, or set CHANCERY_BIN")
	}
	check(t, err)
	dir, err := os.MkdirTemp("", "ca") // t.TempDir may be too long for a socket
	check(t, err)
	dev := exec.CommandContext(t.Context(), binary, "dev", "--dir", dir, "--listen=127.0.0.1:0", "--metrics=127.0.0.1:0")
	dev.Stderr = t.Output()
	check(t, dev.Start())
	t.Cleanup(func() {
		dev.Wait()
		os.RemoveAll(dir)
	})
	ca := testCA{binary, filepath.Join(dir, "admin.sock")}
	deadline := time.Now().Add(time.Minute)
	for exec.Command(binary, "whoami", "--admin", ca.socket).Run() != nil {
		if time.Now().After(deadline) {
			t.Fatal("the CA did not start")
		}
		time.Sleep(50 * time.Millisecond)
	}
	return ca
}

// mint returns an SVID for a path, and the CA's roots.
func (ca testCA) mint(t *testing.T, path string) (*x509svid.SVID, *x509bundle.Bundle) {
	t.Helper()
	dir := t.TempDir()
	out, err := exec.Command(ca.binary, "svid", "mint", path, "--write", dir, "--admin", ca.socket).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	svid, err := x509svid.Load(filepath.Join(dir, "svid.pem"), filepath.Join(dir, "svid_key.pem"))
	check(t, err)
	roots, err := x509bundle.Load(svid.ID.TrustDomain(), filepath.Join(dir, "bundle.pem"))
	check(t, err)
	return svid, roots
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
