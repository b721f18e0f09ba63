// Package parenttest provides the contract tests that every kind of parent CA runs, with a real authority and a peer
// that injects faults. Only tests import it.
package parenttest

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent/renewal"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
)

// Lifetime is what parents in the suite are to ask for.
const Lifetime = 24 * time.Hour

// CA is a certificate authority for tests, created with crypto/x509.
type CA struct {
	Cert *x509.Certificate
	Key  crypto.Signer
}

// NewCA creates a CA under another one, or a root if under is nil. change, if it is not nil, edits the template first.
func NewCA(t testing.TB, name string, under *CA, change func(*x509.Certificate)) *CA {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := Template(name, 30*24*time.Hour)
	if change != nil {
		change(template)
	}
	made := &CA{Key: key}
	if under == nil {
		under = &CA{template, key}
	}
	made.Cert, err = under.Sign(template, key.Public())
	if err != nil {
		t.Fatal(err)
	}
	return made
}

// Template returns the template of a CA certificate without a path length limit, which suits an issuer and its parent.
func Template(name string, lifetime time.Duration) *x509.Certificate {
	serial := make([]byte, 16)
	rand.Read(serial)
	serial[0] = 1
	return &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(serial), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Minute).UTC(),
		NotAfter: time.Now().Add(lifetime).UTC(), IsCA: true, BasicConstraintsValid: true, MaxPathLen: -1,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

// Sign signs a template.
func (c *CA) Sign(template *x509.Certificate, pub crypto.PublicKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, c.Cert, pub, c.Key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// ChildCA is a server's authority under an external root, together with that root and an intermediate that signs
// issuers.
type ChildCA struct {
	Domain    trust.Domain
	Root      *CA // pinned
	Above     *CA // signs issuers
	Log       *audit.Log
	Authority *authority.Manager
	Store     *store.SQLite
	Registry  *prometheus.Registry
	Logged    *Text // what the server logs

	config  authority.Config
	profile *ca.Profile
	stop    func() // stops renewing the server's lease
}

// Text is a log in memory.
type Text struct {
	mu sync.Mutex // guards b
	b  strings.Builder
}

// Write implements io.Writer.
func (l *Text) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

// String returns everything that was written.
func (l *Text) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// NewChildCA makes a CA whose server has no issuer yet.
func NewChildCA(t testing.TB) *ChildCA {
	t.Helper()
	return NewChildCAWithKeyStore(t, nil)
}

// NewChildCAWithKeyStore creates a CA whose server has no issuer yet, and keeps its keys in a store.
func NewChildCAWithKeyStore(t testing.TB, keyStore keys.Store) *ChildCA {
	t.Helper()
	w := &ChildCA{Domain: catest.Domain, Registry: prometheus.NewRegistry(), Logged: new(Text), stop: func() {}}
	w.Root = NewCA(t, "root", nil, nil)
	w.Above = NewCA(t, "above", w.Root, nil)
	c := catest.New(t, func(c *authority.Config) {
		c.Logger = slog.New(slog.NewTextHandler(w.Logged, nil))
		c.Roots = []*x509.Certificate{w.Root.Cert}
		c.Parented = true
		c.Keys = keyStore
	})
	server := c.Open("server")
	w.Store = c.SQLite
	w.Log = server.Log
	w.profile = c.Profiles[0]
	w.config = server.Config
	w.lead(t, server.Authority)
	t.Cleanup(func() { w.stop() })
	return w
}

// Open opens the authority, as a start of the server does.
func (w *ChildCA) Open(t testing.TB) {
	t.Helper()
	k, err := authority.Open(t.Context(), w.config)
	if err != nil {
		t.Fatal(err)
	}
	w.lead(t, k)
}

// lead makes k the server's authority, and keeps it the leader.
func (w *ChildCA) lead(t testing.TB, k *authority.Manager) {
	t.Helper()
	w.Authority = k
	if !k.Election.TakeLease(t.Context()) {
		t.Fatal("the server does not drive")
	}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { // a renewal may take longer than a lease
		for ctx.Err() == nil {
			k.Election.TakeLease(ctx)
			select {
			case <-ctx.Done():
			case <-time.After(5 * time.Second):
			}
		}
	})
	w.stop()
	w.stop = func() { cancel(); wg.Wait() }
}

// Renewer returns a renewer that asks the given parent. It replaces the CA's metrics registry.
func (w *ChildCA) Renewer(p renewal.Parent) *renewal.Renewer {
	w.Registry = prometheus.NewRegistry()
	return renewal.New(renewal.Config{
		Name: "test", Parent: p, Authority: w.Authority, Domain: w.Domain, Requested: Lifetime, MinLifetime: time.Hour,
		Logger: w.config.Logger, Metrics: w.Registry,
	})
}

// Metric returns a sample; labels are "name=value". It fails the test if there is none.
func (w *ChildCA) Metric(t testing.TB, name string, labels ...string) float64 {
	t.Helper()
	families, err := w.Registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
	next:
		for _, m := range f.GetMetric() {
			have := map[string]bool{}
			for _, l := range m.GetLabel() {
				have[l.GetName()+"="+l.GetValue()] = true
			}
			for _, l := range labels {
				if !have[l] {
					continue next
				}
			}
			return m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	t.Fatalf("there is no metric %s %v", name, labels)
	return 0
}

// Issue issues one workload's certificate, verifies it as a peer would, and returns it.
func (w *ChildCA) Issue(t testing.TB) *x509.Certificate {
	t.Helper()
	issuer, err := w.Authority.Signing.Issuer()
	if err != nil {
		t.Fatal(err)
	}
	key, err := ca.GenerateKey(ca.P256)
	if err != nil {
		t.Fatal(err)
	}
	id, err := trust.ParseID("spiffe://cluster.local/ns/a/sa/b")
	if err != nil {
		t.Fatal(err)
	}
	token, err := issuer.Prepare(w.profile, ca.Request{ID: id, PublicKey: key.Public()})
	if err != nil {
		t.Fatal(err)
	}
	made, err := issuer.Issue(t.Context(), token)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(made.DER)
	if err != nil {
		t.Fatal(err)
	}
	roots, err := trust.NewBundle(w.Domain, 1, []*x509.Certificate{w.Root.Cert})
	if err != nil {
		t.Fatal(err)
	}
	if got, _, err := trust.Verify(append([]*x509.Certificate{leaf}, issuer.Chain()...), trust.Only(roots), time.Now()); err != nil || got != id {
		t.Fatalf("a certificate of the issuer verifies as %q: %v", got, err)
	}
	return leaf
}

// Fault is a way in which the parent's server misbehaves at the transport level.
type Fault string

// The faults.
const (
	Garbage   Fault = "garbage"   // what it sends does not parse
	Oversized Fault = "oversized" // it sends without end
	Hanging   Fault = "hanging"   // it does not answer
)

// Peer scripts the parent's server. A test provides the server for its protocol, and that server asks the Peer how to
// answer.
type Peer struct {
	Child *ChildCA

	mu     sync.Mutex // guards all below
	sign   func(*x509.CertificateRequest) ([]*x509.Certificate, error)
	fault  Fault
	down   func()
	up     func()
	hung   chan struct{} // gets a value when a call begins to hang
	closed chan struct{}
}

// Sign answers a request for an issuer; an error is a refusal.
func (p *Peer) Sign(der []byte) ([]*x509.Certificate, error) {
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	if err := csr.CheckSignature(); err != nil {
		return nil, err
	}
	p.mu.Lock()
	sign := p.sign
	p.mu.Unlock()
	return sign(csr)
}

// Fault returns how the server must misbehave now, or "" if it must behave.
func (p *Peer) Fault() Fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fault == Hanging {
		notify.Wake(p.hung)
	}
	return p.fault
}

// Closed returns a channel that is closed when the test ends. A handler that hangs should return then.
func (p *Peer) Closed() <-chan struct{} { return p.closed }

// Switch sets the functions that stop the parent's server and start it again.
func (p *Peer) Switch(down, up func()) {
	p.down = down
	p.up = up
}

// Handler wraps an HTTP handler, so that it shows the current Fault.
func (p *Peer) Handler(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch p.Fault() {
		case Garbage:
			w.Write([]byte("<html>\x00\xff{"))
		case Oversized:
			for chunk := []byte(`{"data": "` + strings.Repeat("A", 1<<16)); ; {
				if _, err := w.Write(chunk); err != nil {
					return
				}
				chunk = chunk[10:]
			}
		case Hanging:
			select {
			case <-r.Context().Done():
			case <-p.closed:
			}
		default:
			h.ServeHTTP(w, r)
		}
	})
}

func (p *Peer) set(sign func(*x509.CertificateRequest) ([]*x509.Certificate, error), fault Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sign = sign
	p.fault = fault
}

// issues returns a function that signs requests with a CA, and returns the new certificate followed by the CA's.
// change, if it is not nil, edits the template first.
func issues(by *CA, lifetime time.Duration, change func(*x509.Certificate)) func(*x509.CertificateRequest) ([]*x509.Certificate, error) {
	return func(csr *x509.CertificateRequest) ([]*x509.Certificate, error) {
		template := Template("", lifetime)
		template.RawSubject = csr.RawSubject
		template.MaxPathLen = 0
		template.MaxPathLenZero = true
		template.URIs = []*url.URL{csr.URIs[0]}
		if change != nil {
			change(template)
		}
		cert, err := by.Sign(template, csr.PublicKey)
		return []*x509.Certificate{cert, by.Cert}, err
	}
}

var errRefused = errors.New("the policy says no")

// NewPeer returns a peer that signs valid issuers with the CA's intermediate. Tests outside the suite use it too.
func NewPeer(w *ChildCA) *Peer {
	p := &Peer{Child: w, closed: make(chan struct{}), hung: make(chan struct{}, 1)}
	p.set(issues(w.Above, Lifetime, nil), "")
	return p
}

// Listen listens on an address that was closed a moment ago, and retries until it is free.
func Listen(t testing.TB, addr string) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	for try := 0; err != nil && try < 100; try++ {
		time.Sleep(20 * time.Millisecond)
		l, err = net.Listen("tcp", addr)
	}
	if err != nil {
		t.Fatal(err)
	}
	return l
}
