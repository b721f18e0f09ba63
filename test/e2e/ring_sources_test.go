package e2e

import (
	"bytes"
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// sourcesLimit is the timeout of a rotation between root sources. No server stays down in these tests.
const sourcesLimit = 4 * time.Minute

// TestRingSources replaces roots from one source with roots from another, by the steps in rotation.md and
// existing-ca.md. Every request has a full handshake, and none is lost.
func TestRingSources(t *testing.T) {
	t.Parallel()
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	for name, history := range map[string]func(*testing.T) *ring{
		"cacerts to generated, then a migration":          leavesCacerts,
		"istio-ca-secret to generated, then a migration":  leavesIstiodsRoot,
		"generated to OpenBao, then another mount":        movesThroughOpenBao,
		"OpenBao to its next root":                        followsOpenBao,
		"renewal of a Secret":                             renewsSecret(0),
		"renewal of a Secret with CRLs":                   renewsSecret(x509.KeyUsageCRLSign),
		"renewal of a Secret with another key identifier": renewsWithTwin,
		"compromised OpenBao":                             replacesCompromisedOpenBao,
		"compromised files":                               replacesCompromisedFiles,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := history(t)
			r.noneLost()
			r.allHadHandshakes()
		})
	}
}

func startSourcesRing(t *testing.T, cfg ringConfig) *ring {
	t.Helper()
	cfg.Nodes = 2
	cfg.Servers = 2
	cfg.Fresh = true
	return startRing(t, cfg)
}

// lastingCA returns a CA that is too far from its expiry for any finding. It is a root if parent is nil.
func lastingCA(t *testing.T, subject pkix.Name, usage x509.KeyUsage, key crypto.Signer, parent *testCA) *testCA {
	t.Helper()
	template := &x509.Certificate{
		SerialNumber: randomSerial(), Subject: subject, NotBefore: time.Now(), NotAfter: time.Now().AddDate(10, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | usage,
	}
	if parent == nil {
		parent = &testCA{cert: template, key: key}
	}
	cert, err := sign(template, parent.cert, key.Public(), parent.key)
	if err != nil {
		t.Fatal(err)
	}
	return &testCA{cert: cert, key: key}
}

func authorityID(ca *x509.Certificate) string { return hex.EncodeToString(ca.SubjectKeyId) }

func fingerprintOf(root *x509.Certificate) string {
	return fmt.Sprintf("sha256:%x", sha256.Sum256(root.Raw))
}

// startOnCacerts starts a ring that has adopted a Secret in Istio's layout. A ttl of 0 is the ring's default.
func startOnCacerts(t *testing.T, ttl time.Duration, files map[string]string) *ring {
	t.Helper()
	dir := t.TempDir()
	mountSecret(t, dir, files)
	return startSourcesRing(t, ringConfig{TTL: ttl, Also: otherDomain, Source: func(_ int, c *serverYAML) {
		c.Issuer = map[string]string{cacerts.name: dir}
	}})
}

// startOnIntermediate is startOnCacerts for an RSA intermediate, which it returns.
func startOnIntermediate(t *testing.T, ttl time.Duration) (*ring, stolen) {
	t.Helper()
	root := lastingCA(t, pkix.Name{CommonName: "Root CA"}, x509.KeyUsageCRLSign, rsa2048(t), nil)
	issuer := lastingCA(t, pkix.Name{CommonName: "Intermediate CA"}, x509.KeyUsageCRLSign, rsa2048(t), root)
	return startOnCacerts(t, ttl, cacerts.files(issuer, []*testCA{root}, root)), stolen{issuer, authorityID(issuer.cert)}
}

func leavesCacerts(t *testing.T) *ring {
	r, old := startOnIntermediate(t, 0)
	r.leavesFilesAndMigrates(old)
	return r
}

// istiod's own root signs workloads directly and cannot sign CRLs, so the rotation also turns CRLs on.
func leavesIstiodsRoot(t *testing.T) *ring {
	root := lastingCA(t, pkix.Name{Organization: []string{trustDomain}}, 0, rsa2048(t), nil)
	key := &pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(root.key.(*rsa.PrivateKey))}
	r := startOnCacerts(t, 0, map[string]string{
		"ca-cert.pem": certsPEM(root), "ca-key.pem": string(pem.EncodeToMemory(key)),
		"cert-chain.pem": "", "root-cert.pem": certsPEM(root),
	})
	r.leavesFilesAndMigrates(stolen{root, authorityID(root.cert)})
	return r
}

func (r *ring) leavesFilesAndMigrates(old stolen) {
	r.presents(old, true, "before the rotation")
	r.mustRotate("plan", "--root", "--new-root", "generate")
	r.moved(r.begin("--root", "--new-root", "generate"), old, nil)
	r.removesSource("issuer", func(c *serverYAML) { c.Issuer = nil })

	generated := r.steal()
	r.migrate("plan", "--to", otherDomain)
	id := r.migrates(otherDomain, "--namespace", r.nodes[1].pod.Namespace)
	r.reaches(id, document.PhaseIssue, sourcesLimit)
	r.gets()
	r.migrate("issue", "--share", "100")
	r.moved(id, generated, nil)
	r.gets()
	r.reconfigure(func(c *serverYAML) { c.TrustDomain = otherDomain })
	r.healthy()
}

// The SVIDs last an hour, so the test times out if a gate waits for an expiry.
func replacesCompromisedFiles(t *testing.T) *ring {
	r, old := startOnIntermediate(t, time.Hour)
	r.escapes(old)
	r.removesSource("issuer", func(c *serverYAML) { c.Issuer = nil })
	return r
}

// escapes replaces a compromised root with a generated one. An agent that is gone holds the rotation until its
// deadline, which must cost the others no request.
func (r *ring) escapes(old stolen) {
	r.presents(old, true, "before the compromise")
	_, gone := r.member(r.nodes[0].pod.Namespace, "gone")
	gone.WaitSVID(r.t)
	MustRun(r.t, "svid", "fetch", "--socket", gone.Socket, "--write", r.t.TempDir())
	gone.Kill()
	id := r.begin("--root", "--new-root", "generate", "--reason", "compromised", "--deadline", "1s")
	past := r.ends(id, "done", sourcesLimit)
	if len(past.Overrides) == 0 {
		r.t.Error("the deadline skipped no gate")
	}
	r.isUnder(past.ToRoot, old)
}

// generateRoot has OpenBao create a root whose key never leaves it. The verb is "generate" or "rotate".
func (b *openbao) generateRoot(t *testing.T, mount, verb, name string) *x509.Certificate {
	t.Helper()
	var made struct{ Data struct{ Certificate string } }
	b.must(t, mount+"/root/"+verb+"/internal",
		map[string]any{"common_name": "Example root", "issuer_name": name, "ttl": "87000h"}, &made)
	return parsePEMCert(t, []byte(made.Data.Certificate))
}

// parent returns the config group for a mount.
func (b *openbao) parent(t *testing.T, mount, lifetime string) map[string]any {
	return map[string]any{"lifetime": lifetime, "vault": map[string]any{
		"address": b.address, "roots": b.roots, "mount": mount, "tokenFile": b.tokenFile(t),
	}}
}

func movesThroughOpenBao(t *testing.T) *ring {
	bao := startEmptyOpenBao(t)
	bao.mount(t, "pki")
	first := bao.generateRoot(t, "pki", "generate", "first")
	firstParent := bao.parent(t, "pki", "72h")
	r := startSourcesRing(t, ringConfig{})

	old := r.steal()
	r.reconfigure(func(c *serverYAML) { c.Parent = firstParent })
	r.moved(r.begin("--root", "--new-root", fingerprintOf(first)), old, first)
	r.healthy()

	bao.mount(t, "pki-next")
	second := bao.generateRoot(t, "pki-next", "generate", "second")
	secondParent := bao.parent(t, "pki-next", "72h")
	old = r.steal()
	r.reconfigure(func(c *serverYAML) {
		c.Parent = secondParent
		c.Previous = map[string]any{"parent": firstParent}
	})
	r.moved(r.acceptsOffer(second), old, second)
	r.removesSource("previous.parent", func(c *serverYAML) { c.Previous = nil })
	return r
}

// The SVIDs last an hour, so the test times out if a gate waits for an expiry, as it might after the restarts.
func replacesCompromisedOpenBao(t *testing.T) *ring {
	bao := startEmptyOpenBao(t)
	bao.mount(t, "pki")
	root := bao.generateRoot(t, "pki", "generate", "first")
	parent := bao.parent(t, "pki", "72h")
	r := startSourcesRing(t, ringConfig{TTL: time.Hour})
	old := r.steal()
	r.reconfigure(func(c *serverYAML) { c.Parent = parent })
	r.moved(r.begin("--root", "--now", "--new-root", fingerprintOf(root)), old, root)

	r.escapes(r.steal())
	if problem := r.finds("source.unused", "parent"); !strings.Contains(problem, "compromised") {
		t.Errorf("status does not say that the parent's root is compromised: %s", problem)
	}
	if _, _, err := r.rotate(r.admin, "start", "--root", "--new-root", fingerprintOf(root)); err == nil {
		t.Error("a rotation to the compromised root has started")
	}
	r.removesSource("parent", func(c *serverYAML) { c.Parent = nil })
	return r
}

// followsOpenBao changes no config: OpenBao's admin replaces the root of the mount, and the next renewal shows it.
func followsOpenBao(t *testing.T) *ring {
	bao := startEmptyOpenBao(t)
	bao.mount(t, "pki")
	first := bao.generateRoot(t, "pki", "generate", "first")
	parent := bao.parent(t, "pki", "3m")
	pinned := filepath.Join(t.TempDir(), "root.pem")
	writeFile(t, pinned, string(trust.EncodeCertificates(first)), 0o600)
	r := startSourcesRing(t, ringConfig{
		Init: []string{"--root", pinned}, Source: func(_ int, c *serverYAML) { c.Parent = parent },
	})
	old := r.steal()
	r.presents(old, true, "before the rotation")
	next := bao.generateRoot(t, "pki", "rotate", "next")
	bao.must(t, "pki/root/replace", map[string]any{"default": "next"}, nil)
	r.moved(r.acceptsOffer(next), old, next)
	r.healthy()
	return r
}

// acceptsOffer waits for the finding root.offered, and runs the command in it.
func (r *ring) acceptsOffer(root *x509.Certificate) (id string) {
	r.t.Helper()
	before := r.authorities()
	problem := r.finds("root.offered", "parent")
	r.holds(before.root) // an offer alone changes nothing
	_, command, _ := strings.Cut(problem, "`chancery ")
	command, _, _ = strings.Cut(command, "`")
	if want := "rotate start --root --new-root " + fingerprintOf(root); command != want {
		r.t.Fatalf("the finding is %q; want the command %q", problem, want)
	}
	return r.beginBy(strings.Fields(command)...)
}

// renewsSecret renews a self-signed CA as cert-manager does: the subject stays, and the key and all files change at
// once. Each server has a mount of its own, and both are killed in every phase. Nobody runs a command.
func renewsSecret(usage x509.KeyUsage) func(*testing.T) *ring {
	return func(t *testing.T) *ring {
		newCA := func() *testCA {
			return lastingCA(t, pkix.Name{CommonName: "mesh-ca"}, x509.KeyUsageDigitalSignature|usage, p256(t), nil)
		}
		first := newCA()
		next := newCA()
		mounts := []string{t.TempDir(), t.TempDir()}
		r := startSourcesRing(t, ringConfig{Source: func(server int, c *serverYAML) {
			mountSecret(t, mounts[server], tlsSecret.files(first, nil, first))
			c.Issuer = map[string]string{tlsSecret.name: mounts[server]}
		}})
		old := stolen{first, authorityID(first.cert)}
		r.presents(old, true, "before the renewal")
		phases := []document.Phase{
			document.PhasePrepare, document.PhaseDistribute, document.PhaseActivate, document.PhaseReissue,
			document.PhaseRetire, "",
		}
		let := r.hold(phases[1])
		mountSecret(t, mounts[1], tlsSecret.files(next, nil, next))
		id := r.startsByItself()
		mountSecret(t, mounts[0], tlsSecret.files(next, nil, next)) // kubelets update their mounts at different times
		for i, phase := range phases[:len(phases)-1] {
			r.reaches(id, phase, sourcesLimit)
			for _, s := range r.servers {
				s.Kill()
				s.Start(t)
				s.WaitReady(t)
			}
			r.renewed(1)
			if now, err := r.phase(id); err != nil || now != phase {
				t.Fatalf("the restarts in phase %s ended in phase %q: %v", phase, now, err)
			}
			release := let
			if i+2 < len(phases) {
				let = r.hold(phases[i+2])
			}
			release()
		}
		r.moved(id, old, next.cert)
		r.keepsNoKey()
		if usage&x509.KeyUsageCRLSign == 0 {
			r.healthy("crl.off")
		} else {
			r.healthy()
		}
		return r
	}
}

// renewsWithTwin renews a root with its key, as cert-manager does with rotationPolicy Never after an upgrade. Envoy then
// has two roots, and two CRLs, with the same name and key.
func renewsWithTwin(t *testing.T) *ring {
	first := lastingCA(t, pkix.Name{CommonName: "mesh-ca"}, x509.KeyUsageCRLSign, p256(t), nil)
	twin := pkitest.New(t, "", nil, pkitest.Twin(&pkitest.CA{Cert: first.cert, Key: first.key}))
	next := &testCA{cert: twin.Cert, key: twin.Key}
	mount := t.TempDir()
	mountSecret(t, mount, tlsSecret.files(first, nil, first))
	r := startSourcesRing(t, ringConfig{Source: func(_ int, c *serverYAML) {
		c.Issuer = map[string]string{tlsSecret.name: mount}
	}})
	mountSecret(t, mount, tlsSecret.files(next, nil, next))
	r.moved(r.startsByItself(), stolen{first, authorityID(first.cert)}, next.cert)
	r.healthy()
	return r
}

func (r *ring) startsByItself() (id string) {
	r.t.Helper()
	Eventually(r.t, waitTimeout, "a rotation starts", func() error {
		now, _, err := r.rotation()
		if now == nil {
			wait(r.t.Context(), 200*time.Millisecond)
			return errors.Join(err, errors.New("there is none"))
		}
		id = now.ID
		return nil
	})
	return id
}

// keepsNoKey requires that the state has no copy of a plugged-in key.
func (r *ring) keepsNoKey() {
	r.t.Helper()
	d, err := r.document()
	if err != nil {
		r.t.Fatal(err)
	}
	for _, a := range d.State(domain(r.t)).Authorities {
		if _, err := a.OpenKey(r.t.Context(), domain(r.t), r.sealer(), nil); err == nil {
			r.t.Errorf("the state still has the key of %s %s", a.Kind, a.ID)
		}
	}
}

// moved waits until a planned rotation has passed every gate. The wanted root is nil if the server generates it.
func (r *ring) moved(id string, old stolen, want *x509.Certificate) {
	r.t.Helper()
	past := r.ends(id, "done", sourcesLimit)
	if len(past.Overrides) > 0 {
		r.t.Errorf("gates were overridden: %+v", past.Overrides)
	}
	if want != nil && past.ToRoot != authorityID(want) {
		r.t.Errorf("the new root is %s; want %s", past.ToRoot, authorityID(want))
	}
	r.isUnder(past.ToRoot, old)
}

// isUnder requires that servers, Envoys and go-spiffe have only this root, that SVIDs chain to it, and that the old
// issuer's certificates are rejected.
func (r *ring) isUnder(root string, old stolen) {
	r.t.Helper()
	r.holds(root)
	pool := x509.NewCertPool()
	keepsKey := false
	for _, s := range r.servers {
		s.WaitFor(r.t, waitTimeout, "has only the new root in roots.pem", func() error {
			roots, err := parseCerts([]byte(readFile(r.t, s.Roots)))
			if err != nil || len(roots) != 1 || authorityID(roots[0]) != root {
				return fmt.Errorf("it has %d roots: %v", len(roots), err)
			}
			pool.AddCert(roots[0])
			keepsKey = bytes.Equal(roots[0].RawSubjectPublicKeyInfo, old.cert.RawSubjectPublicKeyInfo)
			return nil
		})
	}
	for _, n := range r.nodes {
		secrets, err := FetchSDS(r.t.Context(), n.agent.Socket, "default")
		if err != nil {
			r.t.Fatal(err)
		}
		chain, err := SecretChain(secrets["default"])
		if err != nil {
			r.t.Fatal(err)
		}
		issuers := x509.NewCertPool()
		for _, c := range chain[1:] {
			issuers.AddCert(c)
		}
		if _, err := chain[0].Verify(x509.VerifyOptions{Roots: pool, Intermediates: issuers}); err != nil {
			r.t.Errorf("the SVID of %s is not under the new root: %v", n.Name, err)
		}
	}
	if !keepsKey {
		r.presents(old, false, "after its root was retired")
	}
	r.passes(10, "under the new root")
}

// reconfigure edits the config of the servers, and restarts them in turn.
func (r *ring) reconfigure(edit func(*serverYAML)) {
	r.t.Helper()
	for _, s := range r.servers {
		if err := s.Stop(r.t, time.Minute); err != nil {
			r.t.Fatal(err)
		}
		edit(&s.yaml)
		s.writeConfig(r.t)
		s.Start(r.t)
		s.WaitReady(r.t)
	}
}

// removesSource waits until a finding names an unused key of the config, and removes it.
func (r *ring) removesSource(key string, remove func(*serverYAML)) {
	r.t.Helper()
	r.finds("source.unused", key)
	r.reconfigure(remove)
	_, late := r.member(r.nodes[0].pod.Namespace, "late") // the servers still sign
	late.WaitSVID(r.t)
	r.healthy()
}

type statusFinding struct{ ID, Subject, Problem string }

// awaitFindings runs `chancery status` until check accepts its findings.
func awaitFindings(t *testing.T, s *Server, what string, check func([]statusFinding) bool) {
	t.Helper()
	Eventually(t, waitTimeout, what, func() error {
		out, stderr, _ := Run(t, "", "status", "-o", "json", "-c", s.Config) // findings set the exit code
		var status struct{ Findings []statusFinding }
		if err := json.Unmarshal([]byte(out), &status); err != nil || !check(status.Findings) {
			wait(t.Context(), time.Second) // each check starts a process
			return errors.Join(err, fmt.Errorf("the findings are %q %s", status.Findings, stderr))
		}
		return nil
	})
}

// finds waits for a finding about a key of the config, and returns its text.
func (r *ring) finds(id, key string) (problem string) {
	r.t.Helper()
	awaitFindings(r.t, r.servers[r.admin], "status reports "+id+" for "+key, func(all []statusFinding) bool {
		i := slices.IndexFunc(all, func(f statusFinding) bool { return f.ID == id && strings.Contains(f.Subject, key) })
		if i >= 0 {
			problem = all[i].Problem
			r.t.Logf("%s: status reports %q", r.at(), all)
		}
		return i >= 0
	})
	return problem
}

// healthy waits until `chancery status` has no findings on any server, except the given ones.
func (r *ring) healthy(except ...string) {
	r.t.Helper()
	for _, s := range r.servers {
		awaitFindings(r.t, s, "status is clean", func(all []statusFinding) bool {
			return !slices.ContainsFunc(all, func(f statusFinding) bool { return !slices.Contains(except, f.ID) })
		})
	}
	r.t.Logf("%s: status is clean", r.at())
}

// allHadHandshakes checks, by the Envoys' counters, that no request reused a connection or a session.
func (r *ring) allHadHandshakes() {
	r.t.Helper()
	for _, l := range r.loads {
		requests := l.Report().OK
		if l.to == r.nodes[probeTarget] {
			requests += r.probe.report().ok
		}
		stats := l.to.Stats(r.t, "inbound.ssl.")
		full := stats["listener.inbound.ssl.handshake"] - stats["listener.inbound.ssl.session_reused"]
		if full < uint64(requests) {
			r.t.Errorf("%s had %d full handshakes for %d requests", l.to.Name, full, requests)
		}
	}
}
