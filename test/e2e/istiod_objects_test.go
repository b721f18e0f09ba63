package e2e

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// TestIstiodCertificateSurvivesRotation rotates Chancery's own root urgently. At every moment, the certificate in
// istiod's volume must verify against the roots in a proxy's volume.
func TestIstiodCertificateSurvivesRotation(t *testing.T) {
	t.Parallel()
	m := newIstioCluster(t)
	m.installChancery("istio.enabled=true", "istio.revisions={canary}")
	istiod := t.TempDir()
	proxy := t.TempDir()
	mountVolume(t, istiod, m.secretFiles(istioSystem, "istiod-tls"))
	mountVolume(t, proxy, m.configMapFiles(meshApps, "istio-ca-root-cert"))
	var root *x509.Certificate
	verify := func() error {
		cert, certErr := os.ReadFile(filepath.Join(istiod, "tls.crt"))
		roots, rootsErr := os.ReadFile(filepath.Join(proxy, "root-cert.pem"))
		chain, err := trust.ParseCertificates(cert)
		if err := errors.Join(certErr, rootsErr, err); err != nil {
			return err
		}
		o := x509.VerifyOptions{
			DNSName: "istiod-canary.istio-system.svc", Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(),
		}
		o.Roots.AppendCertsFromPEM(roots)
		o.Intermediates.AppendCertsFromPEM(cert)
		paths, err := chain[0].Verify(o)
		if err == nil {
			root = paths[0][len(paths[0])-1]
		}
		return err
	}
	Eventually(t, waitTimeout, "istiod has a certificate", verify)
	first := root
	m.waitStatus("")
	MustRun(t, "rotate", "start", "--root", "--now", "-c", m.chancery.Config)
	named := false
	Eventually(t, waitTimeout, "the rotation is done", func() error {
		time.Sleep(300 * time.Millisecond)
		m.check(verify())
		out := MustRun(t, "rotate", "status", "-c", m.chancery.Config, "-o", "json")
		named = named || strings.Contains(out, "istiod at namespace istio-system")
		if !strings.Contains(out, `"done"`) {
			return errors.New(out)
		}
		return nil
	})
	m.check(verify())
	roots := strings.Count(readFile(t, filepath.Join(proxy, "root-cert.pem")), "BEGIN")
	if root.Equal(first) || roots != 1 || !named {
		t.Errorf("same root: %v; proxies have %d roots; a gate named istiod: %v", root.Equal(first), roots, named)
	}
	if lines, _ := m.chancery.Audit(t, func(l auditLine) bool { return l.Profile == "istiod" }); len(lines) < 2 {
		t.Errorf("the audit log has %d of istiod's certificates", len(lines))
	}
}

// TestIstioCRLsInEnvoy loads istio-ca-crl as pilot-agent has Envoy do: without only_verify_leaf_cert_crl.
func TestIstioCRLsInEnvoy(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	m := newIstioCluster(t)
	cacerts, issuer := m.newCacerts("first")
	m.putSecret("chancery", "cacerts", cacerts)
	m.installChancery(append(sidecarCRLs(), "istio.enabled=true", "server.cacertsSecret=cacerts")...)
	const id = "spiffe://cluster.local/ns/apps/sa/web"
	leaf := func() (*certFiles, string) {
		f, err := issuer.issue(t.TempDir(), "web", pkix.Name{}, id)
		m.check(err)
		certs, err := parseCerts([]byte(readFile(t, f.Cert)))
		m.check(err)
		writeFile(t, f.Cert, string(trust.EncodeCertificates(certs[0], issuer.cert)), 0o600)
		writeFile(t, f.Root, string(cacerts["root-cert.pem"]), 0o600)
		return &f, serialOf(certs[0])
	}
	good, _ := leaf()
	revoked, serial := leaf()
	published := func(crls int) (text []byte) {
		Eventually(t, waitTimeout, fmt.Sprintf("%d CRLs are published", crls), func() error {
			files, err := m.configMapFiles(meshApps, "istio-ca-crl")(t.Context())
			if text = files["ca-crl.pem"]; err == nil && strings.Count(string(text), "BEGIN") != crls {
				err = errors.New(string(text))
			}
			return err
		})
		return text
	}
	empty := published(0)
	MustRun(t, "revoke", serial, "-c", m.chancery.Config)
	complete := published(2)
	var partial []byte
	for b, rest := pem.Decode(complete); b != nil; b, rest = pem.Decode(rest) {
		if text := pem.EncodeToMemory(b); string(text) != string(cacerts["root-crl.pem"]) {
			partial = text
		}
	}
	for _, c := range []struct {
		name     string
		crls     []byte
		client   *certFiles
		accepted bool
	}{
		{"empty", empty, good, true},
		{"complete", complete, good, true},
		{"complete, revoked client", complete, revoked, false},
		{"without the root's CRL, which is never published", partial, good, false},
	} {
		file := filepath.Join(t.TempDir(), "ca-crl.pem")
		writeFile(t, file, string(c.crls), 0o600)
		server := StartServerEnvoy(t, EnvoyConfig{
			Name: "server", Files: good, PeerURI: id, Upstream: m.echo, Validation: fmt.Sprintf("crl: {filename: %q}",
				file),
		})
		server.WaitReady(t)
		client := StartClientEnvoy(t, EnvoyConfig{Name: "client", Files: c.client, PeerURI: id,
			Upstream: server.Listen})
		client.WaitReady(t)
		if _, err := Request(client.Listen, true); (err == nil) != c.accepted {
			t.Errorf("%s: the request's error is %v; want it accepted: %v", c.name, err, c.accepted)
		}
		client.Kill()
		server.Kill()
	}
}
