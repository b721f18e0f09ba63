package federation

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/endpoint"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

var (
	own     = must(trust.ParseDomain("cluster.local"))
	partner = must(trust.ParseDomain("b.example"))
)

// partnership is a CA with several servers, and a federated trust domain with a bundle endpoint.
type partnership struct {
	t     *testing.T
	ca    *catest.CA
	web   string // URL of the endpoint
	pool  string // file with the root that verifies the endpoint's certificate
	asked atomic.Int32

	mu    sync.Mutex
	shown *trust.Bundle
}

func newPartnership(t *testing.T) *partnership {
	w := &partnership{t: t, ca: catest.New(t)}
	w.ca.Open("a").Close()
	w.show(7, root("first"))
	return w
}

// serve starts the endpoint. It uses the network, so it cannot run under synctest.
func (w *partnership) serve() *partnership {
	h := endpoint.New(endpoint.Config{RefreshHint: time.Minute, Logger: slog.New(slog.DiscardHandler), Bundles: func() ([]*spiffebundle.Bundle, error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.asked.Add(1)
		return []*spiffebundle.Bundle{spiffebundle.FromTrust(w.shown, time.Minute)}, nil
	}})
	s := httptest.NewTLSServer(h)
	w.t.Cleanup(s.Close)
	w.web = s.URL
	w.pool = filepath.Join(w.t.TempDir(), "web.pem")
	if err := os.WriteFile(w.pool, trust.EncodeCertificates(s.Certificate()), 0o600); err != nil {
		w.t.Fatal(err)
	}
	return w
}

// show makes the endpoint serve the roots with sequence number n.
func (w *partnership) show(n uint64, roots ...*x509.Certificate) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.shown = must(trust.NewBundle(partner, n, roots))
}

// json returns the served bundle in the SPIFFE format that an admin would import.
func (w *partnership) json() []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	return must(spiffebundle.FromTrust(w.shown, 0).Marshal())
}

func signed(name string, parent *x509.Certificate, by crypto.Signer, lives time.Duration) (*x509.Certificate, *ecdsa.PrivateKey) {
	key := pkitest.NewKey()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(lives), BasicConstraintsValid: true,
		IPAddresses: []net.IP{net.ParseIP("127.0.0.1")},
	}
	if parent == nil {
		template.IsCA, template.KeyUsage, parent, by = true, x509.KeyUsageCertSign, template, key
	}
	return pkitest.Sign(template, parent, key.Public(), by), key
}

func root(name string) *x509.Certificate {
	c, _ := signed(name, nil, nil, 24*time.Hour)
	return c
}

// server is one replica's controller and its dependencies.
type server struct {
	*Controller
	k     *authority.Manager
	log   *audit.Log
	audit string
	reg   *prometheus.Registry
	err   error // of Open
}

// federated returns a config that federates with the partner's endpoint.
func (w *partnership) federated() []RelationshipConfig {
	return []RelationshipConfig{{TrustDomain: "b.example", URL: w.web, Profile: "https_web", Roots: w.pool}}
}

func (w *partnership) server(name string, all []RelationshipConfig, aliases ...trust.Domain) *server {
	w.t.Helper()
	r := w.ca.Open(name)
	s := &server{k: r.Authority, log: r.Log, audit: r.AuditFile, reg: prometheus.NewRegistry()}
	s.Controller, s.err = Open(Config{
		Settings: must(Parse(all, nil, own, nil)), Domain: own, Aliases: aliases, Authority: s.k, Log: r.Log, Own: noCertificate{},
		ActorOf: func(context.Context) (string, error) { return "unix:test", nil }, RecordRead: func(string, string) {}, Logger: slog.New(slog.DiscardHandler), Metrics: s.reg,
	})
	return s
}

// run runs the controller until the test ends.
func (s *server) run(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func (s *server) stored() *spiffebundle.Bundle {
	if f := s.known().byDomain[partner]; f != nil {
		return f.bundle
	}
	return nil
}

func (s *server) lines(t *testing.T, text string) int {
	t.Helper()
	data, err := os.ReadFile(s.audit)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Count(string(data), text)
}

// TestLeaderPolls checks that only the leader polls, that other replicas get the bundle it stored, and that any replica
// serves the admin RPCs.
func TestLeaderPolls(t *testing.T) {
	w := newPartnership(t).serve()
	a := w.server("a", w.federated())
	b := w.server("b", w.federated())
	if !a.k.Election.TakeLease(t.Context()) {
		t.Fatal("a does not drive")
	}
	a.run(t)
	b.run(t)
	wait.Until(t, "a stores the bundle", func() bool { return a.stored() != nil && !a.peers.Load().poller.Status()[0].LastSuccess.IsZero() })
	if n := w.asked.Load(); n != 1 || a.stored().Sequence != 7 {
		t.Errorf("asked %d times, %+v", n, a.stored())
	}
	if a.lines(t, `"actor":"server a","detail":"federation: bundle of b.example, sequence 7, roots 1, from `+w.web) != 1 {
		t.Error("that is not in the audit log")
	}
	b.k.Refresh(t.Context())
	if b.stored() == nil {
		t.Fatal("b lacks it")
	}
	one := func(s *server) *chanceryv1.TrustedDomain {
		all := must(s.ListTrust(t.Context(), &chanceryv1.ListTrustRequest{TrustDomain: "b.example"})).GetDomains()
		if len(all) != 1 {
			t.Fatalf("%v", all)
		}
		return all[0]
	}
	if x := one(a); x.GetStanding() != Federated || x.GetSequence() != 7 || x.GetActor() != w.web || x.GetRelationship().GetNextTry() == nil || x.GetRelationship().GetLastSuccess() == nil || x.GetRelationship().GetRefreshHint().AsDuration() != time.Minute {
		t.Errorf("of a: %v", x)
	}
	if x := one(b); x.GetSequence() != 7 || x.GetRelationship().GetUrl() != w.web || x.GetRelationship().GetNextTry() != nil || x.GetRelationship().GetLastTry() != nil {
		t.Errorf("of b: %v", x)
	}
	second := root("second")
	w.show(8, second)
	resp := must(b.RefreshTrust(t.Context(), new(chanceryv1.RefreshTrustRequest)))
	if len(resp.GetDomains()) != 1 || resp.GetDomains()[0].GetSequence() != 8 || b.stored().Sequence != 8 || len(resp.GetDomains()[0].GetPrevious()) == 0 {
		t.Errorf("b refreshes: %v", resp)
	}
	w.show(9, second)
	b.Unknown(partner) // within a minute of the last fetch, so it does not fetch immediately
	a.k.Refresh(t.Context())
	if a.stored().Sequence != 8 {
		t.Errorf("a has %d", a.stored().Sequence)
	}
	for name, want := range map[string]string{"x.example": "trust domain x.example is not in `federation`", "X": "trust domain"} {
		if _, err := b.RefreshTrust(t.Context(), &chanceryv1.RefreshTrustRequest{TrustDomain: name}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := b.ListTrust(t.Context(), &chanceryv1.ListTrustRequest{TrustDomain: "x.example"}); status.Code(err) != codes.FailedPrecondition {
		t.Error(err)
	}
}

// TestUnknownAuthority checks that an unknown authority makes even a follower fetch and store the federated bundle.
func TestUnknownAuthority(t *testing.T) {
	w := newPartnership(t).serve()
	b := w.server("b", w.federated())
	b.run(t)
	b.Unknown(own)
	b.Unknown(partner)
	wait.Until(t, "b stores the bundle", func() bool { return b.stored() != nil })
	if b.k.IsLeader() {
		t.Error("b drives")
	}
}

// If the audit log cannot be written, no bundle is trusted or removed, whoever requests it.
func TestInvariant10AuditBeforeTrust(t *testing.T) {
	w := newPartnership(t).serve()
	a := w.server("a", w.federated())
	if !a.k.Election.TakeLease(t.Context()) {
		t.Fatal("a does not drive")
	}
	if _, err := a.ImportTrust(t.Context(), &chanceryv1.ImportTrustRequest{TrustDomain: "c.example", Bundle: w.json()}); err != nil {
		t.Fatal(err)
	}
	version := a.k.Document().Version
	a.log.Close()
	if err := a.peers.Load().poller.Refresh(t.Context(), partner); err == nil {
		t.Error("a bundle is taken over without a line")
	}
	for _, q := range []*chanceryv1.ImportTrustRequest{{TrustDomain: "d.example", Bundle: w.json()}, {TrustDomain: "c.example", Forget: true}} {
		if _, err := a.ImportTrust(t.Context(), q); err == nil {
			t.Errorf("%v is done without a line", q)
		}
	}
	if a.k.Document().Version != version {
		t.Error("the document changed")
	}
}

// TestImport checks manual bundle imports and their errors.
func TestImport(t *testing.T) {
	w := newPartnership(t).serve()
	a := w.server("a", w.federated())
	do := func(q *chanceryv1.ImportTrustRequest) (bool, error) {
		resp, err := a.ImportTrust(t.Context(), q)
		return resp.GetChanged(), err
	}
	good := w.json()
	w.show(6, root("older"))
	older := w.json()
	for i, c := range []struct {
		q       *chanceryv1.ImportTrustRequest
		changed bool
		code    codes.Code
		want    string
	}{
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "c.example", Bundle: good}, changed: true},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "c.example", Bundle: good}},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "c.example", Bundle: older}, code: codes.FailedPrecondition, want: "its sequence number decreased from 7 to 6"},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "c.example", Bundle: older, Older: true}, changed: true},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "b.example", Bundle: good}, changed: true}, // e.g. to bootstrap
		{q: &chanceryv1.ImportTrustRequest{Bundle: good}, code: codes.InvalidArgument, want: "trust domain is empty"},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "c.example"}, code: codes.InvalidArgument, want: "SPIFFE bundle of c.example"},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "c.example", Bundle: []byte("{}")}, code: codes.InvalidArgument, want: "missing keys array"},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "cluster.local", Bundle: good}, code: codes.FailedPrecondition, want: "is the local trust domain"},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "c.example", Bundle: good, Forget: true}, code: codes.InvalidArgument, want: "must not set bundle or older"},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "b.example", Forget: true}, code: codes.FailedPrecondition, want: "so its bundle would be fetched again"},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "c.example", Forget: true}, changed: true},
		{q: &chanceryv1.ImportTrustRequest{TrustDomain: "c.example", Forget: true}, code: codes.FailedPrecondition, want: "no bundle is stored for federated trust domain c.example"},
	} {
		changed, err := do(c.q)
		if changed != c.changed || status.Code(err) != c.code || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%d: changed %v, %v, want %q", i, changed, err, c.want)
		}
	}
	if n := a.lines(t, `"actor":"unix:test","detail":"trust import: bundle of c.example, sequence 6, roots 1, though it may be older than the one before"`); n != 1 {
		t.Errorf("%d lines", n)
	}
}

// TestD24OurDomainIsNotFederated checks that the CA's current and former trust domains and their aliases cannot be
// federated, whether by import, fetch or config.
func TestD24OurDomainIsNotFederated(t *testing.T) {
	w := newPartnership(t).serve()
	alias := must(trust.ParseDomain("alias.example"))
	a := w.server("a", w.federated(), alias)
	must(0, a.k.Change(t.Context(), func(next *document.Document) error {
		next.State(own).Former = []string{"old.example"}
		return nil
	}))
	for name, want := range map[string]string{"alias.example": "is in trustDomainAliases", "old.example": "belongs to this CA through a migration", "cluster.local": "is the local trust domain"} {
		if _, err := a.ImportTrust(t.Context(), &chanceryv1.ImportTrustRequest{TrustDomain: name, Bundle: w.json()}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("import of %s: %v", name, err)
		}
		if s := w.server("b", []RelationshipConfig{{TrustDomain: "b.example", URL: w.web, Profile: "https_web"}}, partner); s.err == nil || !strings.Contains(s.err.Error(), "is in trustDomainAliases") {
			t.Errorf("a config with both: %v", s.err)
		}
	}
	// Once a federated trust domain is the target of a migration, its fetched bundles are rejected.
	must(0, a.k.Change(t.Context(), func(next *document.Document) error {
		next.State(own).Rotation = &document.Rotation{ID: "m", Kind: document.KindRoot, Phase: document.PhaseDistribute, Migration: &document.Migration{From: "cluster.local", To: "b.example"}}
		return nil
	}))
	if err := a.peers.Load().poller.Refresh(t.Context(), partner); err == nil || !strings.Contains(err.Error(), "through a migration") || a.stored() != nil {
		t.Errorf("a migration to it: %v", err)
	}
	if s := w.server("c", w.federated()); s.err == nil || !strings.Contains(s.err.Error(), "federation[0].trustDomain: trust domain b.example belongs to this CA") {
		t.Errorf("a start then: %v", s.err)
	}
	must(0, a.k.Change(t.Context(), func(next *document.Document) error { next.State(own).Rotation = nil; return nil }))
	if _, err := a.ImportTrust(t.Context(), &chanceryv1.ImportTrustRequest{TrustDomain: "b.example", Bundle: w.json()}); err != nil {
		t.Fatal(err)
	}
	if s := w.server("d", nil, partner); s.err == nil || !strings.Contains(s.err.Error(), "trustDomainAliases[0]: b.example has a fetched or imported bundle") {
		t.Errorf("an alias of what is federated: %v", s.err)
	}
}

// TestBootstrap checks that the bootstrap file is used only until a bundle is stored, and that the stored bundle
// survives a restart.
func TestBootstrap(t *testing.T) {
	w := newPartnership(t)
	file := filepath.Join(t.TempDir(), "bootstrap.json")
	if err := os.WriteFile(file, w.json(), 0o600); err != nil {
		t.Fatal(err)
	}
	c := []RelationshipConfig{{TrustDomain: "b.example", URL: "https://b.example/", Profile: "https_spiffe", EndpointID: "spiffe://b.example/server", Bootstrap: file}}
	a := w.server("a", c)
	if b := must(a.verifier(a.peers.Load().relation[partner], partner)); !b.SameRoots(w.shown) {
		t.Errorf("%v", b)
	}
	if b := must(a.verifier(a.peers.Load().relation[partner], own)); b == nil || b.Domain() != own {
		t.Errorf("of our own: %v", b)
	}
	if b, err := a.verifier(a.peers.Load().relation[partner], must(trust.ParseDomain("c.example"))); b != nil || err != nil {
		t.Errorf("of a third one: %v, %v", b, err)
	}
	w.show(8, root("second"))
	if _, err := a.ImportTrust(t.Context(), &chanceryv1.ImportTrustRequest{TrustDomain: "b.example", Bundle: w.json()}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	again := w.server("a", c)
	if b := must(again.verifier(again.peers.Load().relation[partner], partner)); !b.SameRoots(w.shown) {
		t.Errorf("after a restart: %v", b)
	}
	other := w.server("b", c)
	if _, err := other.ImportTrust(t.Context(), &chanceryv1.ImportTrustRequest{TrustDomain: "b.example", Forget: true}); err == nil {
		t.Error("forgets what is configured")
	}
	plain := w.server("c", nil)
	if _, err := plain.ImportTrust(t.Context(), &chanceryv1.ImportTrustRequest{TrustDomain: "b.example", Forget: true}); err != nil {
		t.Fatal(err)
	}
	other.k.Refresh(t.Context())
	if _, err := other.verifier(other.peers.Load().relation[partner], partner); err == nil || !strings.Contains(err.Error(), "bootstrap "+file+": SPIFFE bundle of b.example") {
		t.Errorf("a broken bootstrap: %v", err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if _, err := other.verifier(other.peers.Load().relation[partner], partner); err == nil || !strings.Contains(err.Error(), "`chancery trust import b.example FILE`") {
		t.Errorf("no bootstrap: %v", err)
	}
}

// TestRelationshipThatLeft checks that a fetched bundle is removed once a replica whose config lacks the relationship
// has been the leader for leaveAfter without interruption. Imported bundles are kept.
func TestRelationshipThatLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPartnership(t)
		a := w.server("a", nil)
		must(0, a.k.Change(t.Context(), func(next *document.Document) error {
			next.Federated = map[string]*document.FederatedDomain{
				"b.example": {Bundle: w.json(), Actor: "https://b.example/"}, "c.example": {Bundle: w.json(), Actor: "unix:root"},
			}
			return nil
		}))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- a.Run(ctx) }()
		names := func() int { return len(a.k.Document().Federated) }
		drive := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
				a.k.Election.TakeLease(t.Context())
			}
		}
		time.Sleep(time.Hour) // this replica is not the leader
		if names() != 2 {
			t.Error("dropped by one that does not drive")
		}
		drive(leaveAfter - time.Minute)
		if names() != 2 {
			t.Error("dropped too soon")
		}
		time.Sleep(time.Minute) // the lease is lost meanwhile
		drive(leaveAfter - time.Minute)
		if names() != 2 {
			t.Error("dropped though it does not drive for long")
		}
		drive(2 * time.Minute)
		if names() != 1 || a.k.Document().Federated["c.example"] == nil {
			t.Errorf("%d are there", names())
		}
		if a.lines(t, "federation: forget b.example, with which the config does not federate any more") != 1 {
			t.Error("that is not in the audit log")
		}
		cancel()
		<-done
		a.log.Close()
		w.ca.Store.Close()
	})
}

// TestMetrics checks the metrics that reveal a failing federation relationship.
func TestMetrics(t *testing.T) {
	w := newPartnership(t).serve()
	a := w.server("a", w.federated())
	if err := a.peers.Load().poller.Refresh(t.Context(), partner); err != nil {
		t.Fatal(err)
	}
	w.show(6, root("older"))
	if err := a.peers.Load().poller.Refresh(t.Context(), partner); err == nil || !strings.Contains(err.Error(), "its sequence number decreased") {
		t.Errorf("%v", err)
	}
	must(0, a.k.Change(t.Context(), func(next *document.Document) error {
		next.State(own).JWTChanges = 2 // on top of generation 1
		return nil
	}))
	err := testutil.GatherAndCompare(a.reg, strings.NewReader(`
# HELP chancery_federation_failing 1 if this server's last fetch of a federated bundle failed, else 0.
# TYPE chancery_federation_failing gauge
chancery_federation_failing{trust_domain="b.example"} 1
# HELP chancery_federation_failures_total Failed fetches of a federated bundle.
# TYPE chancery_federation_failures_total counter
chancery_federation_failures_total{trust_domain="b.example"} 1
# HELP chancery_trust_bundle_roots Roots in the bundle of a trust domain. With 0, none of its certificates are trusted.
# TYPE chancery_trust_bundle_roots gauge
chancery_trust_bundle_roots{trust_domain="b.example"} 1
chancery_trust_bundle_roots{trust_domain="cluster.local"} 1
# HELP chancery_trust_bundle_sequence The spiffe_sequence of the bundle of a local or federated trust domain.
# TYPE chancery_trust_bundle_sequence gauge
chancery_trust_bundle_sequence{trust_domain="b.example"} 7
chancery_trust_bundle_sequence{trust_domain="cluster.local"} 3
`), "chancery_federation_failing", "chancery_federation_failures_total", "chancery_trust_bundle_roots", "chancery_trust_bundle_sequence")
	if err != nil {
		t.Error(err)
	}
	all, e := a.Report()
	if len(all) != 1 || all[0].Roots != 1 || all[0].Since == nil || !strings.Contains(all[0].Error, "sequence number decreased") || e != nil {
		t.Errorf("%v, %v", all, e)
	}
}

// TestCertificateOfTheEndpoint checks that externally renewed certificate and key files are loaded only once they form
// a valid pair.
func TestCertificateOfTheEndpoint(t *testing.T) {
	ca, by := signed("ca", nil, nil, 100*24*time.Hour)
	dir := t.TempDir()
	k := newKeyPair(filepath.Join(dir, "c.pem"), filepath.Join(dir, "k.pem"), slog.New(slog.DiscardHandler))
	write := func(name string, data []byte) {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	pair := func(lives time.Duration) (cert, key []byte) {
		c, k := signed("web", ca, by, lives)
		return trust.EncodeCertificates(c), must(trust.EncodeKey(k))
	}
	if err := poll(t, k); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without files: %v", err)
	}
	c1, k1 := pair(48 * time.Hour)
	write("c.pem", c1)
	write("k.pem", k1)
	if err := poll(t, k); err != nil {
		t.Fatal(err)
	}
	first := k.Current()
	c2, k2 := pair(72 * time.Hour)
	write("c.pem", c2) // the key has not been written yet
	if err := poll(t, k); err == nil || !strings.Contains(err.Error(), "c.pem") || strings.Contains(err.Error(), "PRIVATE") || k.Current() != first {
		t.Errorf("half of a renewal: %v", err)
	}
	write("k.pem", k2)
	if err := poll(t, k); err != nil || k.Current() == first {
		t.Errorf("the other half: %v", err)
	}
	ended, ke := pair(-time.Minute)
	write("c.pem", ended)
	write("k.pem", ke)
	if err := poll(t, k); err == nil || !strings.Contains(err.Error(), "expired at 20") {
		t.Errorf("one that has ended: %v", err)
	}
	write("c.pem", make([]byte, trust.MaxPEMBytes+1))
	if err := poll(t, k); err == nil || !strings.Contains(err.Error(), "larger than 1048576 bytes") {
		t.Errorf("a large one: %v", err)
	}
}

// TestExpiredCertificate checks that an expired endpoint certificate does not prevent startup, and is replaced as
// soon as a new one is available.
func TestExpiredCertificate(t *testing.T) {
	dir := t.TempDir()
	k := newKeyPair(filepath.Join(dir, "c.pem"), filepath.Join(dir, "k.pem"), slog.New(slog.DiscardHandler))
	for i, lives := range []time.Duration{-time.Minute, time.Hour} {
		cert, key := signed("endpoint", nil, nil, lives)
		for file, data := range map[string][]byte{filepath.Join(dir, "c.pem"): trust.EncodeCertificates(cert), filepath.Join(dir, "k.pem"): must(trust.EncodeKey(key))} {
			if err := os.WriteFile(file, data, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := poll(t, k); err != nil || !k.Current().Leaf.Equal(cert) {
			t.Errorf("certificate %d: %v", i, err)
		}
	}
}

// TestEndpointOfAServer checks that the server serves its roots on the configured bundle endpoint. Before it has its
// own SVID, this works with https_web, and connections fail with https_spiffe.
func TestEndpointOfAServer(t *testing.T) {
	w := newPartnership(t)
	webCA, by := signed("ca", nil, nil, 24*time.Hour)
	cert, key := signed("web", webCA, by, 24*time.Hour)
	dir := t.TempDir()
	must(0, errors.Join(os.WriteFile(filepath.Join(dir, "c.pem"), trust.EncodeCertificates(cert), 0o600), os.WriteFile(filepath.Join(dir, "k.pem"), must(trust.EncodeKey(key)), 0o600)))
	a := w.server("a", nil)
	d := must(Open(Config{
		Settings: must(Parse(nil, &EndpointConfig{Listen: "127.0.0.1:0", Profile: "https_web", Certificate: filepath.Join(dir, "c.pem"), Key: filepath.Join(dir, "k.pem")}, own, nil)),
		Domain:   own, Authority: a.k, Log: a.log, Own: noCertificate{}, Logger: slog.New(slog.DiscardHandler),
	}))
	must(0, d.Listen())
	t.Cleanup(d.Close)
	(&server{Controller: d}).run(t)
	pool := x509.NewCertPool()
	pool.AddCert(webCA)
	c := must(NewClient(ClientConfig{
		Relationship: Relationship{Domain: own, URL: "https://" + d.listener.Addr().String(), Profile: ProfileWeb}, Roots: func() (*x509.CertPool, error) { return pool, nil },
	}))
	b, err := c.Fetch(t.Context())
	if err != nil || !must(b.Trust()).SameRoots(must(a.k.Document().Bundle(own))) || b.Sequence != 1 || b.RefreshHint != 5*time.Minute {
		t.Errorf("%+v, %v", b, err)
	}
	if line := d.AddrLine(); line != "bundleEndpoint="+d.listener.Addr().String()+"\n" {
		t.Errorf("%q", line)
	}
	if _, e := d.Report(); e.Listen != d.listener.Addr().String() || e.NotAfter == nil || e.Error != "" {
		t.Errorf("%v", e)
	}
	svid := must(Open(Config{
		Settings: must(Parse(nil, &EndpointConfig{Listen: "127.0.0.1:0", Profile: "https_spiffe"}, own, nil)), Domain: own, Authority: a.k, Log: a.log, Own: noCertificate{},
		Logger: slog.New(slog.DiscardHandler),
	}))
	must(0, svid.Listen())
	t.Cleanup(svid.Close)
	(&server{Controller: svid}).run(t)
	_, err = (&http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}).Get("https://" + svid.listener.Addr().String())
	if err == nil {
		t.Error("a server without a certificate shows one")
	}
}

// TestMetricsWithAnInvalidJWTKey checks that the series of the local roots outlast a key that cannot be published.
func TestMetricsWithAnInvalidJWTKey(t *testing.T) {
	w := newPartnership(t).serve()
	a := w.server("a", w.federated())
	must(0, a.k.Change(t.Context(), func(next *document.Document) error {
		key := must(document.NewJWTKey(must(ca.GenerateKey(ca.P256)), own, w.ca.Sealer, time.Now()))
		key.Public = []byte("damaged")
		next.State(own).JWTKeys = []document.JWTKey{key}
		return nil
	}))
	if _, err := a.bundles(); err == nil {
		t.Fatal("the damaged key is published")
	}
	if n := testutil.CollectAndCount(a.reg, "chancery_trust_bundle_roots", "chancery_trust_bundle_sequence"); n != 2 {
		t.Errorf("got %d series, want 2", n)
	}
}

func poll(t *testing.T, pair *task.Poller[*tls.Certificate]) error {
	pair.Poll(t.Context())
	return pair.Failure.Err()
}

type noCertificate struct{}

func (noCertificate) Current() *trust.Identity { return nil }
