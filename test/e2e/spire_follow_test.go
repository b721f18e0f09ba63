package e2e

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/bundle/spiffebundle"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// TestFollowSPIRE checks what a followed bundle of a real spire-server does and does not authenticate.
func TestFollowSPIRE(t *testing.T) {
	t.Parallel()
	m := newMove(t, serverYAML{
		AdminListen: "127.0.0.1:0", Admins: []string{"spiffe://" + spireDomain + "/admin/alice"},
		BundleEndpoint: map[string]string{"listen": "127.0.0.1:0", "profile": "https_spiffe"},
	})
	m.register("/web")
	agent := joinMachineAgent(t, m.server, "vm")
	web := m.startInstance("/web", agent.socket)
	theirs := m.spire.mint("/db")
	token := strings.TrimSpace(m.spire.run("jwt", "mint", "-spiffeID", theirs.ID.String(),
		"-audience", "web", "-ttl", "1h"))
	accepts := func(when string, want bool) {
		t.Helper()
		m.await(when, func() error {
			_, _, certErr := x509svid.Verify(theirs.Certificates, web.x509)
			_, tokenErr := web.api.ValidateJWTSVID(t.Context(), token, "web")
			response, err := agent.svidStream(t).Recv()
			if crls := len(response.GetCrl()); (certErr == nil) != want || (tokenErr == nil) != want ||
				(crls == 0) != want {
				return fmt.Errorf("certificate: %v; token: %v; %d CRLs (%v)", certErr, tokenErr, crls, err)
			}
			return nil
		})
	}
	accepts("at first, the workload rejects SPIRE's SVIDs and has CRLs", false)

	bad := filepath.Join(t.TempDir(), "bad.json")
	writeFile(t, bad, "{}", 0o600)
	m.fails("BUNDLE_INVALID", "spire", "follow", bad)
	m.fails("FETCH_FAILED", "spire", "follow", m.saveBundle(), "--url", "https://"+m.spire.endpoint,
		"--endpoint-id", "spiffe://"+spireDomain+"/other")
	m.fails("is not followed", "spire", "share", "--spire-socket", m.spire.socket())
	m.follow()
	accepts("the workload accepts SPIRE's SVIDs, and has no CRLs", true)
	m.fails("SPIRE's bundle lacks root", "spire", "status")
	m.fails("finish with `chancery spire drop`", "trust", "migrate", "start", "--to", "new.example")

	m.share()
	m.chancery("spire", "status")
	m.checkSPIREAccepts(web)
	m.checkOnlyWorkloadsTrustSPIRE(web, theirs)

	root := m.prepareSPIRE("x509")
	m.await("the workload has SPIRE's next root", func() error {
		if m.chancery("spire", "follow"); !web.has(root) {
			return errors.New("it does not")
		}
		return nil
	})

	m.fails("It is not known which workloads", "spire", "drop")
	m.chancery("spire", "drop", "--spire-socket", m.spire.socket(), "--dry-run")
	accepts("nothing was dropped yet", true)
	m.chancery("spire", "drop", "--spire-socket", m.spire.socket())
	accepts("after the drop, the workload rejects SPIRE's SVIDs and has CRLs", false)
	m.chancery("spire", "follow", m.saveBundle())
	accepts("following again undoes the drop", true)
}

func (m *move) checkSPIREAccepts(w *instance) {
	svid, _ := w.x509.GetX509SVID()
	token, err := w.jwt.FetchJWTSVID(m.t.Context(), jwtsvid.Params{Audience: "db"})
	if err != nil {
		m.t.Fatal(err)
	}
	m.await("SPIRE's bundle verifies Chancery's SVIDs", func() error {
		b, err := spiffebundle.Load(w.id.TrustDomain(), m.saveBundle())
		if err != nil {
			return err
		}
		_, _, certErr := x509svid.Verify(svid.Certificates, b)
		_, tokenErr := jwtsvid.ParseAndValidate(token.Marshal(), b, []string{"db"})
		return errors.Join(certErr, tokenErr)
	})
}

// checkOnlyWorkloadsTrustSPIRE checks that federated peers get SPIRE's root, and that admins and servers do not use it.
func (m *move) checkOnlyWorkloadsTrustSPIRE(w *instance, theirs *x509svid.SVID) {
	t := m.t
	addrs, err := process.ReadAddresses(filepath.Join(m.server.Dir, m.server.yaml.AddrFile))
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport}).Get("https://" + addrs["bundleEndpoint"])
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	data, _ := io.ReadAll(response.Body)
	published, err := spiffebundle.Parse(w.id.TrustDomain(), data)
	if err == nil {
		_, _, err = x509svid.Verify(theirs.Certificates, published)
	}
	if err != nil || len(published.X509Authorities()) != 2 || len(published.JWTAuthorities()) != 2 {
		t.Errorf("the bundle endpoint must have one root and one JWT key of each CA: %v\n%s", err, data)
	}
	roots, _ := os.ReadFile(m.server.Roots)
	for _, pem := range []string{string(roots), m.chancery("trust", "export", "--format", "pem")} {
		if certs, _ := trust.ParseCertificates([]byte(pem)); len(certs) != 1 {
			t.Errorf("%d roots verify servers", len(certs))
		}
	}

	dir := filepath.Join(t.TempDir(), "alice")
	m.chancery("admin-cert", "create", "/admin/alice", "--write", dir)
	whoami := func() (string, error) {
		_, stderr, err := Run(t, "", "whoami", "--admin", "tls://"+addrs["admin"], "--admin-credentials", dir)
		return stderr, err
	}
	if stderr, err := whoami(); err != nil {
		t.Fatalf("the admin's own certificate: %v: %s", err, stderr)
	}
	cert, key, err := m.spire.mint("/admin/alice").Marshal()
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(dir, "svid.pem"), string(cert), 0o600)
	writeFile(t, filepath.Join(dir, "svid_key.pem"), string(key), 0o600)
	if stderr, err := whoami(); err == nil || !strings.Contains(stderr, "does not trust your certificate") {
		t.Errorf("SPIRE's certificate for an admin: %v: %s", err, stderr)
	}
}
