package e2e

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"maps"
	"math/big"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// crlPEM returns a CRL that expires after some time.
func (ca *testCA) crlPEM(number int64, valid time.Duration, revoked ...*x509.Certificate) string {
	l := &x509.RevocationList{
		Number: big.NewInt(number), ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(valid),
	}
	for _, c := range revoked {
		l.RevokedCertificateEntries = append(l.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: c.SerialNumber, RevocationTime: l.ThisUpdate})
	}
	der := pkitest.Must(x509.CreateRevocationList(rand.Reader, l, ca.cert, ca.key))
	return string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}))
}

// addClient gives a client a leaf of a CA, followed by that CA's certificate.
func (w *crlHierarchy) addClient(t *testing.T, name, id string, by *testCA) *x509.Certificate {
	f, err := by.issue(t.TempDir(), name, pkix.Name{}, id)
	check(t, err)
	leaf := pkitest.Must(parseCerts([]byte(readFile(t, f.Cert))))[0]
	writeFile(t, f.Cert, string(trust.EncodeCertificates(leaf, by.cert)), 0o600)
	w.clients[name] = f
	return leaf
}

// admitted returns the sorted names of the clients that pass a test.
func (w *crlHierarchy) admitted(passes func(name string) bool) string {
	names := slices.Sorted(maps.Keys(w.clients))
	return strings.Join(slices.DeleteFunc(names, func(name string) bool { return !passes(name) }), " ")
}

func (w *crlHierarchy) awaitAdmitted(t *testing.T, when string, e *Envoy, want string) {
	t.Helper()
	Eventually(t, waitTimeout, fmt.Sprintf("%s, Envoy admits %q", when, want), func() error {
		if got := w.admitted(func(name string) bool {
			_, err := w.call(t, e.Listen, name, nil)
			return err == nil
		}); got != want {
			return fmt.Errorf("it admits %q", got)
		}
		return nil
	})
}

func newAdoptedCA(t *testing.T, files map[string]string, edits ...func(*serverYAML)) (_ *siblingCA, initOutput string) {
	c := &siblingCA{cacerts: t.TempDir()}
	mountSecret(t, c.cacerts, files)
	config := serverYAML{Issuer: map[string]string{"cacerts": c.cacerts}, IssuanceLog: "log", Clusters: staticClusters(t)}
	for _, edit := range edits {
		edit(&config)
	}
	c.Server = writeServer(t, config)
	return c, MustRun(t, "authority", "init", "-c", c.Config)
}

func staticClusters(t *testing.T) []clusterYAML {
	return []clusterYAML{{
		Name: "test", Issuer: tokentest.Issuer, Audiences: []string{tokentest.Audience},
		JWKSFile: tokentest.File(t, tokentest.KeySet(t, "p256")),
	}}
}

// An adopted ca-crl.pem takes effect in Envoy and OpenSSL, and makes neither refuse a peer that it does not revoke.
func TestAdoptedCRLs(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	openssl := testenv.Program(t, "openssl")
	root := authority(t, "root", p256(t), nil)
	cas := map[string]*testCA{}
	w := &crlHierarchy{clients: map[string]certFiles{}}
	const id = "spiffe://" + trustDomain + "/ns/foo/sa/web"
	for _, name := range []string{"east", "north", "west"} {
		cas[name] = authority(t, name, p256(t), root)
		w.addClient(t, name, id, cas[name])
	}
	east := cas["east"]
	north := cas["north"]
	stolen := w.addClient(t, "stolen", id, north)
	files := map[string]string{
		"ca-cert.pem": certsPEM(east), "ca-key.pem": keyPEM(east.key), "root-cert.pem": certsPEM(root),
	}
	common := root.crlPEM(1, time.Hour, cas["west"].cert) + east.crlPEM(1, time.Hour)
	c, _ := newAdoptedCA(t, files) // `authority init` would refuse the file
	supply := func(crls string) {
		files["ca-crl.pem"] = crls
		mountSecret(t, c.cacerts, files)
	}
	supply(common)
	c.Start(t)
	c.WaitReady(t)
	agent := c.agent(t, "api")
	envoy := StartServerEnvoy(t, EnvoyConfig{Name: "in", SDSSocket: agent.Socket, Upstream: StartEcho(t)})
	envoy.WaitReady(t)
	dir := filepath.Join(t.TempDir(), "tls")
	StartChancery(t, "watch", t.TempDir(), "svid", "watch", "--socket", agent.Socket, "--write", dir)
	expect := func(when, status, byOpenSSL, byEnvoy string) {
		t.Helper()
		c.says(t, status, "status")
		Eventually(t, waitTimeout, fmt.Sprintf("%s, OpenSSL admits %q", when, byOpenSSL), func() error {
			if got := w.admitted(func(name string) bool {
				chain := w.clients[name].Cert
				return exec.Command(openssl, "verify", "-crl_check_all", "-CRLfile", dir+"/crl.pem",
					"-CAfile", dir+"/bundle.pem", "-untrusted", chain, chain).Run() == nil
			}); got != byOpenSSL {
				return fmt.Errorf("it admits %q", got)
			}
			return nil
		})
		w.awaitAdmitted(t, when, envoy, byEnvoy)
	}
	const everyone = "east north stolen west"
	expect("while north is unknown", "siblings: []", "east", everyone)
	c.says(t, `"critical"`, "status", "-o", "json")

	ofNorth := north.crlPEM(1, time.Hour, stolen)
	supply(common + ofNorth)
	c.declare(t, "")
	expect("without north's certificate", `append the certificate of "CN=north`, "east", everyone)

	supply(common + ofNorth + certsPEM(north))
	expect("with a complete file", "No problems found", "east north", "east north")

	supply(common + north.crlPEM(2, time.Minute, stolen) + certsPEM(north))
	expect("before north's CRL expires", "is due for its next update", "east", everyone)

	supply(root.crlPEM(2, time.Hour, east.cert))
	c.says(t, `"chain.rejected"`, "status", "-o", "json")
	c.says(t, "was revoked at", "status")
	c.Kill()
	c.says(t, "was revoked at", "doctor", "--offline")
	c.Start(t)
	c.WaitReady(t)
	alone := func(c *serverYAML) { c.Siblings = []any{} }
	if _, out := newAdoptedCA(t, files, alone); !strings.Contains(out, "was revoked at") {
		t.Errorf("init does not warn:\n%s", out)
	}
}

// The chart passes on the ca-crl.pem of the Secret cacerts, so that Istio's sidecars go on refusing a revoked CA.
func TestIstioKeepsTheCRLsOfCacerts(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	m := newIstioCluster(t)
	root := authority(t, "root", p256(t), nil)
	east := authority(t, "east", p256(t), root)
	west := authority(t, "west", p256(t), root)
	m.putSecret("chancery", "cacerts", map[string][]byte{
		"ca-cert.pem": []byte(certsPEM(east)), "ca-key.pem": []byte(keyPEM(east.key)),
		"root-cert.pem": []byte(certsPEM(root)),
		"ca-crl.pem":    []byte(root.crlPEM(1, time.Hour, west.cert) + east.crlPEM(1, time.Hour)),
	})
	m.installChancery("istio.enabled=true", "server.cacertsSecret=cacerts", "server.config.siblings=[]")
	file := filepath.Join(t.TempDir(), "ca-crl.pem")
	Eventually(t, waitTimeout, "the CRLs of the root and of the issuer are published", func() error {
		files, err := m.configMapFiles(meshApps, "istio-ca-crl")(t.Context())
		if text := string(files["ca-crl.pem"]); strings.Count(text, "BEGIN") != 2 {
			return fmt.Errorf("%q, %v", text, err)
		}
		writeFile(t, file, string(files["ca-crl.pem"]), 0o600)
		return nil
	})
	const id = "spiffe://cluster.local/ns/apps/sa/web"
	w := &crlHierarchy{clients: map[string]certFiles{}}
	w.addClient(t, "east", id, east)
	w.addClient(t, "west", id, west)
	own := w.clients["east"]
	writeFile(t, own.Root, certsPEM(root), 0o600)
	sidecar := StartServerEnvoy(t, EnvoyConfig{
		Name: "server", Files: &own, PeerURI: id, Upstream: m.echo,
		Validation: fmt.Sprintf("crl: {filename: %q}", file),
	})
	sidecar.WaitReady(t)
	w.awaitAdmitted(t, "with the published CRLs", sidecar, "east")
}

func TestAnIssuerNamedLikeItsRootStartsAndIsReported(t *testing.T) {
	t.Parallel()
	root := pkitest.New(t, "identity", nil)
	c, out := newAdoptedCA(t, pkitest.CACerts([]*pkitest.CA{pkitest.New(t, "identity", root)}, root))
	const cause = "is taken for self-signed"
	check(t, contains(out, cause))
	c.says(t, cause, "doctor", "--offline")
	c.Start(t)
	c.WaitReady(t)
	c.agent(t, "web")
	c.says(t, cause, "status")
	c.says(t, `"critical"`, "status", "-o", "json")
}

func TestASiblingsCRLThatRevokesTheIssuerIsReported(t *testing.T) {
	t.Parallel()
	root := authority(t, "root", p256(t), nil)
	c := startSiblingCA(t, root, "east")
	issuer := pkitest.Must(parseCerts([]byte(readFile(t, filepath.Join(c.cacerts, "ca-cert.pem")))))[0]
	file := filepath.Join(t.TempDir(), "root-crl.pem")
	writeFile(t, file, root.crlPEM(1, time.Hour, authority(t, "west", p256(t), root).cert), 0o600)
	c.declare(t, fmt.Sprintf("{name: root, files: [%q]}", file))
	c.says(t, "No problems found", "status")
	writeFile(t, file, root.crlPEM(2, time.Hour, issuer), 0o600)
	c.says(t, `"chain.rejected"`, "status", "-o", "json")
}

func TestAShortIssuerIsReportedWhereALifetimeIsAskedFor(t *testing.T) {
	t.Parallel()
	const warning = "may last only 3 d 12 h, not 30 d"
	for maxTTL, warns := range map[string]bool{"": false, "84h": false, "720h": true} {
		s := writeServer(t, serverYAML{Clusters: staticClusters(t), Profile: map[string]string{"maxTTL": maxTTL}})
		said := map[string]string{}
		run := func(args ...string) {
			out, stderr, _ := Run(t, "", append(args, "-c", s.Config)...)
			said[strings.Join(args, " ")] = out + stderr
		}
		run("authority", "init")
		run("config", "check")
		s.Start(t)
		s.WaitReady(t)
		run("status")
		run("doctor")
		run("registration", "create", "--id", "/db", "--group", "db", "--selector", "uid:1", "--ttl", "720h")
		for command, out := range said {
			if strings.Contains(out, "may last only") != warns || strings.Contains(out, warning) != warns {
				t.Errorf("maxTTL %q, %s:\n%s", maxTTL, command, out)
			}
		}
	}
}

// Two trust domains federate through Envoys that ask only for ROOTCA, and neither can pass as the other.
func TestFederationThroughROOTCA(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	type domain struct {
		*siblingCA
		name, id string
		issuer   *testCA // with which its owner can sign anything
		agent    *Agent
		inbound  *Envoy
	}
	token := tokentest.Sign(t, "p256", "p256", jose.ES256,
		tokentest.Claims(tokentest.Set("sub", "system:serviceaccount:foo:web"), tokentest.Unset("kubernetes.io")))
	startAgent := func(d *domain, federate bool) *Agent {
		a := StartAgent(t, d.Server, AgentConfig{
			Pod: Pod{Namespace: "foo", ServiceAccount: "web"}, TTL: time.Hour, Token: token, Domain: d.name,
			FederateROOTCA: federate,
		})
		a.WaitSVID(t)
		return a
	}
	listen := func(name string, a *Agent) *Envoy {
		e := StartServerEnvoy(t, EnvoyConfig{
			Name: name, SDSSocket: a.Socket, RootName: "ROOTCA", Upstream: StartEcho(t),
		})
		e.WaitReady(t)
		return e
	}
	start := func(name string) *domain {
		c := &siblingCA{root: authority(t, name+" root", p256(t), nil), cacerts: t.TempDir()}
		d := &domain{siblingCA: c, name: name, id: "spiffe://" + name + "/ns/foo/sa/web", issuer: c.plug(t, name)}
		c.Server = NewServer(t, serverYAML{
			TrustDomain: name, Issuer: map[string]string{"cacerts": c.cacerts}, Clusters: staticClusters(t),
		})
		c.Start(t)
		c.WaitReady(t)
		d.agent = startAgent(d, true)
		d.inbound = listen(name, d.agent)
		return d
	}
	east := start("east.test")
	west := start("west.test")
	w := &crlHierarchy{clients: map[string]certFiles{}}
	w.addClient(t, "east", east.id, east.issuer)
	w.addClient(t, "west", west.id, west.issuer)
	w.addClient(t, "east-as-west", west.id, east.issuer)
	w.addClient(t, "west-as-east", east.id, west.issuer)
	w.awaitAdmitted(t, "before the federation", east.inbound, "east")

	pairs := [][2]*domain{{east, west}, {west, east}}
	for _, p := range pairs {
		bundle := filepath.Join(t.TempDir(), "bundle.json")
		writeFile(t, bundle, MustRun(t, "trust", "export", "-c", p[0].Config), 0o600)
		out := MustRun(t, "trust", "import", p[0].name, bundle, "-c", p[1].Config)
		if strings.Contains(out, "Warning") {
			t.Error(out)
		}
	}
	for _, p := range pairs {
		from := p[0]
		to := p[1]
		w.awaitAdmitted(t, "in "+to.name, to.inbound, "east west")
		call := func(server *Envoy) error {
			client := StartClientEnvoy(t, EnvoyConfig{
				Name: "from-" + from.name, SDSSocket: from.agent.Socket, RootName: "ROOTCA", PeerURI: to.id,
				Upstream: server.Listen,
			})
			defer client.Kill()
			client.WaitReady(t)
			_, err := Request(client.Listen, true)
			return err
		}
		Eventually(t, waitTimeout, from.name+" calls "+to.name, func() error { return call(to.inbound) })
		// The impostor accepts the client, so only the client can refuse the call.
		forged := w.clients[strings.TrimSuffix(from.name, ".test")+"-as-"+strings.TrimSuffix(to.name, ".test")]
		writeFile(t, forged.Root, certsPEM(from.root), 0o600)
		impostor := StartServerEnvoy(t, EnvoyConfig{
			Name: "impostor", Files: &forged, PeerURI: from.id, Upstream: StartEcho(t),
		})
		impostor.WaitReady(t)
		if call(impostor) == nil {
			t.Errorf("a server of %s passes as %s", from.name, to.id)
		}
		from.says(t, "No problems found", "status")
	}

	// A plain context does not bind the local root to its trust domain.
	w.awaitAdmitted(t, "without the setting", listen("default", startAgent(east, false)), "east east-as-west")
	MustRun(t, "trust", "forget", west.name, "-c", east.Config)
	w.awaitAdmitted(t, "after the federation", east.inbound, "east")
}

func TestABundleOfAnotherTrustDomainIsReported(t *testing.T) {
	t.Parallel()
	c := &siblingCA{Server: StartServer(t, staticClusters(t)...)}
	root := pkitest.New(t, "root", nil, func(s *pkitest.Spec) {
		s.URIs = []*url.URL{{Scheme: "spiffe", Host: "a.test"}}
	})
	file := filepath.Join(t.TempDir(), "root.pem")
	writeFile(t, file, pkitest.PEM(root), 0o600)
	const warning = `names the trust domain "a.test"`
	if out := MustRun(t, "trust", "import", "a.test", file, "-c", c.Config); strings.Contains(out, warning) {
		t.Error(out)
	}
	c.says(t, "No problems found", "status")
	c.says(t, warning, "trust", "import", "b.test", file)
	c.says(t, `"federation.other-domain"`, "status", "-o", "json")
}
