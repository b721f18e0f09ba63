package e2e

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestIstioAgentsThroughACrossSignedRotation has one sidecar call another. Istio's agent takes the last element of a
// response as its roots, which must never be the cross-certificate.
func TestIstioAgentsThroughACrossSignedRotation(t *testing.T) {
	t.Parallel()
	Tool(t, "pilot-agent")
	testenv.Program(t, "openssl")
	jwks := filepath.Join(t.TempDir(), "jwks.json")
	tokens := pkitest.Must(parts.NewTokens(jwks))
	server := StartServer(t, clusterYAML{
		Name: "Kubernetes", Issuer: parts.TokenIssuer, Audiences: []string{parts.TokenAudience}, JWKSFile: jwks,
	})
	start := func(name string, cfg PilotAgentConfig) *PilotAgent {
		cfg.Pod = Pod{Namespace: "shop", Name: name, ServiceAccount: name}
		cfg.Token = pkitest.Must(tokens.Pod("shop", name, name, "node")).Token
		cfg.CAAddr = server.Listen
		cfg.CARootFile = server.Roots
		cfg.SecretTTL = 20 * time.Second
		agent := StartPilotAgent(t, cfg)
		agent.Envoy.WaitReady(t)
		return agent
	}
	const shop = "spiffe://" + trustDomain + "/ns/shop/sa/"
	api := start("api", PilotAgentConfig{Server: &EnvoyConfig{PeerURI: shop + "web", Upstream: StartEcho(t)}})
	web := start("web", PilotAgentConfig{Client: &EnvoyConfig{PeerURI: shop + "api", Upstream: api.Envoy.Listen}})
	load := StartLoad(t, LoadConfig{Addr: web.Envoy.Listen, Kept: 1, Fresh: 4, Rate: 10})

	old := rootsOf(t, server)[0]
	MustRun(t, "rotate", "start", "--root", "-c", server.Config)
	Eventually(t, waitTimeout, "the new root has its cross-certificate", func() error {
		_, _, err := Run(t, "", "rotate", "cross-certificate", "resume", "-c", server.Config)
		return err
	})
	tick := time.Tick(time.Second)
	Eventually(t, 5*time.Minute, "the rotation is done", func() error {
		<-tick
		check(t, api.suitsGnuTLS(t))
		return contains(MustRun(t, "rotate", "status", "-o", "json", "-c", server.Config), `"outcome": "done"`)
	})
	renewed := len(load.Report().ClientSerials) + 1
	Eventually(t, waitTimeout, "a sidecar renews after the rotation", func() error {
		if len(load.Report().ClientSerials) < renewed {
			return errors.New("it has not")
		}
		return nil
	})
	for _, agent := range []*PilotAgent{api, web} {
		check(t, agent.servesCrossSigned(t, old, rootsOf(t, server)[0]))
	}
	report := load.Stop()
	t.Logf("%d requests, %d of them on a new connection", report.OK+report.Failed, report.FreshOK)
	if report.Failed > 0 {
		t.Errorf("%d requests were lost:\n%s", report.Failed, strings.Join(report.Errors, "\n"))
	}
}

// suitsGnuTLS fails unless GnuTLS accepts the agent's chain with only the issuer's own root. The agent appends all
// roots to its chain, and GnuTLS would follow a cross-certificate to the old one, past the root that it trusts.
func (a *PilotAgent) suitsGnuTLS(t *testing.T) error {
	text := a.WaitSDS(t)["default"].GetTlsCertificate().GetCertificateChain().GetInlineBytes()
	chain := pkitest.Must(parseCerts(text))
	own := slices.IndexFunc(chain, func(c *x509.Certificate) bool {
		return c.CheckSignatureFrom(c) == nil && chain[1].CheckSignatureFrom(c) == nil
	})
	if own < 0 {
		return errors.New("the chain lacks the issuer's root")
	}
	root := filepath.Join(a.Dir, "own-root.pem")
	writeFile(t, root, certsPEM(&testCA{cert: chain[own]}), 0o600)
	verify := exec.Command(Tool(t, "gnutls"), "certtool", "--verify", "--load-ca-certificate", root)
	verify.Stdin = bytes.NewReader(text)
	if out, err := verify.CombinedOutput(); err != nil {
		return fmt.Errorf("GnuTLS refuses a chain of %d certificates: %w\n%s", len(chain), err, out)
	}
	return nil
}

// servesCrossSigned fails unless the agent trusts only the next root, and either root verifies its chain.
func (a *PilotAgent) servesCrossSigned(t *testing.T, old, next *x509.Certificate) error {
	secrets := a.WaitSDS(t)
	roots := pkitest.Must(parseCerts(secrets["ROOTCA"].GetValidationContext().GetTrustedCa().GetInlineBytes()))
	if len(roots) != 1 || !roots[0].Equal(next) {
		return fmt.Errorf("the agent has %d roots, and must have only the new one", len(roots))
	}
	chain := filepath.Join(t.TempDir(), "chain.pem")
	writeFile(t, chain, string(secrets["default"].GetTlsCertificate().GetCertificateChain().GetInlineBytes()), 0o600)
	for _, root := range []*x509.Certificate{old, next} {
		file := filepath.Join(t.TempDir(), "root.pem")
		writeFile(t, file, certsPEM(&testCA{cert: root}), 0o600)
		out, err := exec.Command("openssl", "verify", "-CAfile", file, "-untrusted", chain, chain).CombinedOutput()
		if err != nil {
			return fmt.Errorf("verifying the chain with %s: %w: %s", root.Subject, err, out)
		}
	}
	return nil
}

// TestEnvoyNeedsNoCRLOfACrossSigner checks whole chains against the CRLs, as Istio's sidecars do. After a rotation,
// SVIDs carry a certificate from the old root, whose CRL is gone.
func TestEnvoyNeedsNoCRLOfACrossSigner(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	s := startCrossSite(t, withCrossSigning, nil, false)
	old := rootsOf(t, s.server)[0]
	s.changeRoot("start", "--root", "--now")
	s.awaitCrossCertificate(old)
	revoked := s.files("client")
	s.replaceSVID("client")
	s.awaitCrossCertificate(old)
	Eventually(t, waitTimeout, "the CRL lists the SVID", func() error { return s.listsAsRevoked(revoked) })

	good := s.files("client")
	dir := t.TempDir()
	save := func(name, text string) string {
		writeFile(t, filepath.Join(dir, name), text, 0o600)
		return filepath.Join(dir, name)
	}
	crls := readFile(t, filepath.Join(s.dir, "client", "tls", "crl.pem"))
	if n := strings.Count(crls, "BEGIN"); n != 2 {
		t.Fatalf("%d CRLs; want only those of the new root and its issuer", n)
	}
	svid := save("svid.pem", string(good.combined))
	server := StartServerEnvoy(t, EnvoyConfig{
		Name: "sidecar", PeerURI: idOfProgram("client"), Upstream: StartEcho(t),
		Files:      &certFiles{Cert: svid, Key: svid, Root: save("roots.pem", string(good.roots))},
		Validation: fmt.Sprintf("crl: {filename: %q}", save("crl.pem", crls)),
	})
	server.WaitReady(t)
	_, err := good.get(server.Listen)
	check(t, err)
	if _, err := revoked.get(server.Listen); err == nil {
		t.Error("Envoy accepts the revoked SVID")
	}
}
