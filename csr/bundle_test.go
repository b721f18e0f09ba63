package csr_test

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
)

// signing holds a bundle signer and a bundle that a test can replace or remove.
type signing struct {
	signer atomic.Pointer[trust.BundleSigner] // nil: no bundle key
	bundle atomic.Pointer[trust.Bundle]       // nil: use the issuer's bundle
	own    *trust.Bundle                      // the issuer's
	before func()                             // runs before each read of the bundle; may be nil
}

func bundleSigner(n byte) *trust.BundleSigner {
	return trust.NewBundleSigner(ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize)))
}

var errNoBundleKey = errors.New("unsealing /var/lib/chancery/secret.db")

func (s *signing) of(w *endpoint) *csr.Bundles {
	s.signer.Store(bundleSigner(1))
	s.own = w.issuer.Load().Bundle()
	return csr.NewBundles(s)
}

func (s *signing) Bundle() (*trust.Bundle, error) {
	if s.before != nil {
		s.before()
	}
	if b := s.bundle.Load(); b != nil {
		return b, nil
	}
	return s.own, nil
}

func (s *signing) Signer() (*trust.BundleSigner, error) {
	if x := s.signer.Load(); x != nil {
		return x, nil
	}
	return nil, errNoBundleKey
}

func (*signing) KeyHistory() []byte { return nil }

func (s *signing) in(w *endpoint, c *csr.Config) { c.Bundles = s.of(w) }

// read verifies a signed bundle against the pinned key, as an agent does, and decodes it.
func read(t testing.TB, m *chanceryv1.SignedBundle, pinned ed25519.PublicKey) *chanceryv1.Bundle {
	t.Helper()
	if err := (trust.SignedBundle{Bundle: m.GetBundle(), Signature: m.GetSignature(), Key: m.GetKey()}).Verify(pinned); err != nil {
		t.Error(err)
	}
	b := new(chanceryv1.Bundle)
	if err := proto.Unmarshal(m.GetBundle(), b); err != nil {
		t.Error(err)
	}
	return b
}

// GetBundle needs no credential, and works while issuance is down. A refused caller learns no internal reason.
func TestD6GetBundleIsForAnybody(t *testing.T) {
	var s signing
	w := newEndpoint(t, s.in)
	pinned := s.signer.Load().Public()
	get := func() (*chanceryv1.SignedBundle, error) {
		return chanceryv1.NewIssuanceClient(w.dial(nil)).GetBundle(w.context(call{}), &chanceryv1.GetBundleRequest{})
	}
	m, err := get()
	if err != nil {
		t.Fatal(err)
	}
	b := read(t, m, pinned)
	if b.GetTrustDomain() != "cluster.local" || b.GetGeneration() != 1 || len(b.GetRoots()) != 1 || !bytes.Equal(b.GetRoots()[0], w.made.Root.Raw) {
		t.Errorf("got %v", b)
	}
	w.issuer.Store(nil)
	s.bundle.Store(must(trust.NewBundle(td, 2, []*x509.Certificate{w.made.Root})))
	if m, err = get(); err != nil || read(t, m, pinned).GetGeneration() != 2 {
		t.Errorf("while nothing can be issued: %v", err)
	}
	s.signer.Store(nil)
	_, err = get()
	wantStatus(t, err, codes.Unavailable, csr.ReasonNotReady, "see the server's log")
	if strings.Contains(status.Convert(err).Message(), "secret.db") {
		t.Errorf("a stranger is told of our files: %v", err)
	}
	if n := w.metric("chancery_csr_denials_not_logged_total"); n != 0 || len(w.records(audit.Denied)) != 0 {
		t.Errorf("strangers fill the audit log: %v", w.records(audit.Denied))
	}
	without := newEndpoint(t)
	if _, err := chanceryv1.NewIssuanceClient(without.dial(nil)).GetBundle(t.Context(), &chanceryv1.GetBundleRequest{}); status.Code(err) != codes.Unavailable {
		t.Errorf("a server that signs nothing: %v", err)
	}
}

// TestD6AnswersCarryTheSignedBundle checks that an Issue response carries a signed bundle from the same snapshot as its
// certificates, and that issuance continues without one if the bundle key is unavailable.
func TestD6AnswersCarryTheSignedBundle(t *testing.T) {
	var s signing
	w := newEndpoint(t, s.in)
	pinned := s.signer.Load().Public()
	s.bundle.Store(must(trust.NewBundle(td, 7, []*x509.Certificate{w.made.Root}))) // newer than the issuer's
	for range 2 {
		resp, err := w.native(bearer(token(claims{})), askNative(""))
		if err != nil {
			t.Fatal(err)
		}
		resp.Bundle.ServersEndorsed = true // only the signed one says so
		if b := read(t, resp.GetSignedBundle(), pinned); !proto.Equal(b, resp.GetBundle()) || b.GetGeneration() != 1 {
			t.Errorf("signed is %v, beside %v", b, resp.GetBundle())
		}
	}
	s.signer.Store(nil)
	resp, err := w.native(bearer(token(claims{})), askNative(""))
	if err != nil || resp.GetResults()[0].GetCertificate() == nil || resp.GetSignedBundle() != nil {
		t.Errorf("without a key: %v, %v", resp.GetResults(), err)
	}
}

// Unauthenticated GetBundle calls are bounded, and block neither health checks nor authenticated callers.
func TestBoundOfOpenMethods(t *testing.T) {
	held := make(chan struct{})
	begun := make(chan struct{}, csr.MaxPublicCalls)
	s := signing{before: func() {
		begun <- struct{}{}
		<-held
	}}
	w := newEndpoint(t, s.in)
	conn := w.dial(nil)
	done := make(chan error, csr.MaxPublicCalls)
	for range csr.MaxPublicCalls {
		go func() {
			_, err := chanceryv1.NewIssuanceClient(conn).GetBundle(w.t.Context(), &chanceryv1.GetBundleRequest{})
			done <- err
		}()
	}
	for range csr.MaxPublicCalls {
		<-begun
	}
	if _, err := chanceryv1.NewIssuanceClient(conn).GetBundle(t.Context(), &chanceryv1.GetBundleRequest{}); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("one more: %v", err)
	}
	if _, err := w.native(bearer(token(claims{})), askNative("")); err != nil {
		t.Errorf("who is known: %v", err)
	}
	w.server.SetReady(true)
	if err := w.healthy(); err != nil {
		t.Errorf("health: %v", err)
	}
	close(held)
	for range csr.MaxPublicCalls {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	// An unauthenticated caller's message is not read: the response arrives although nothing was sent.
	for ctx := t.Context(); ; { // retry until the server has released a slot
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, chanceryv1.Issuance_GetBundle_FullMethodName)
		if err != nil {
			t.Fatal(err)
		}
		m := new(chanceryv1.SignedBundle)
		if err := stream.RecvMsg(m); status.Code(err) == codes.ResourceExhausted {
			continue
		} else if err != nil || len(m.GetSignature()) == 0 {
			t.Errorf("got %v, %v", m, err)
		}
		break
	}
}

// second creates another root. It also returns a function that builds an issuer under that root with a given bundle.
func (w *endpoint) second() (root *x509.Certificate, issuer func(generation uint64, roots ...*x509.Certificate) *ca.Issuer) {
	w.t.Helper()
	made := must(ca.Create(w.t.Context(), ca.CreateConfig{Domain: td, LogID: ca.MinLogID + 1, Log: w.made.Log}))
	return made.Root, func(generation uint64, roots ...*x509.Certificate) *ca.Issuer {
		bundle := must(trust.NewBundle(td, generation, roots))
		return must(ca.NewIssuer(ca.IssuerConfig{Domain: td, Key: made.IssuerKey, Chain: []*x509.Certificate{made.Issuer}, Bundle: bundle, LogID: ca.MinLogID + 1, Log: w.made.Log}))
	}
}

// Client certificates are verified against the current roots, on the same connection and without a restart. A
// certificate under a removed root cannot be renewed.
func TestInvariant6ClientsFollowTheBundle(t *testing.T) {
	w := newEndpoint(t, withPods)
	root1 := w.made.Root
	first := w.issuer.Load()
	root2, issuer2 := w.second()
	att := freshPod("uid-web")
	old := w.svid(webURI, att)
	w.issuer.Store(issuer2(2, root1, root2))
	next := w.svid(webURI, att)
	oldConn := chanceryv1.NewIssuanceClient(w.dial(old))
	nextConn := chanceryv1.NewIssuanceClient(w.dial(next))
	renew := func(c chanceryv1.IssuanceClient) error {
		_, err := c.Issue(w.context(call{}), &chanceryv1.IssueRequest{Requests: []*chanceryv1.CertificateRequest{askNative("")}})
		return err
	}
	for _, step := range []struct {
		name      string
		issuer    *ca.Issuer
		old, next bool
	}{
		{"before the second root", first, true, false},
		{"both, signed under the first", w.made.NewIssuer(2, root1, root2), true, true},
		{"both, signed under the second", issuer2(2, root1, root2), true, true},
		{"the first has retired", issuer2(3, root2), false, true},
	} {
		w.issuer.Store(step.issuer)
		for name, c := range map[string]struct {
			client chanceryv1.IssuanceClient
			ok     bool
		}{"old": {oldConn, step.old}, "next": {nextConn, step.next}} {
			err := renew(c.client)
			if c.ok && err != nil {
				t.Errorf("%s, %s: %v", step.name, name, err)
			}
			if !c.ok {
				wantStatus(t, err, codes.Unauthenticated, csr.ReasonSVID, "")
			}
		}
	}
	if err := renew(chanceryv1.NewIssuanceClient(w.dial(old))); status.Code(err) != codes.Unauthenticated { // on a new connection
		t.Errorf("a certificate of the root that retired: %v", err)
	}
	if _, err := w.native(shows(old, bearer(token(claims{uid: "uid-web"})).headers...), askNative("")); err != nil {
		t.Errorf("with a token beside it: %v", err)
	}
}

// taints holds the public keys of tainted authorities.
type taints struct {
	keys atomic.Pointer[[]crypto.PublicKey]
}

func (x *taints) set(certs ...*x509.Certificate) {
	var keys []crypto.PublicKey
	for _, c := range certs {
		keys = append(keys, c.PublicKey)
	}
	x.keys.Store(&keys)
}

func (x *taints) in(_ *endpoint, c *csr.Config) {
	x.set()
	distributor(c).OnTainted = func(cert *x509.Certificate) bool {
		for _, k := range *x.keys.Load() {
			if trust.SameKey(cert.PublicKey, k) {
				return true
			}
		}
		return false
	}
}

// A certificate that chains only through a tainted key may be forged. It can neither renew nor open a stream, but a
// token is still accepted, with or without it.
func TestD16TaintedIssuer(t *testing.T) {
	var x taints
	w := newEndpoint(t, withPods, x.in)
	root1 := w.made.Root
	issuer1 := w.made.Issuer
	root2, issuer2 := w.second()
	att := freshPod("uid-web")
	old := w.svid(webURI, att)
	w.issuer.Store(issuer2(2, root1, root2))
	next := w.svid(webURI, att)
	good := bearer(token(claims{uid: "uid-web"})).headers
	for name, tainted := range map[string][]*x509.Certificate{"the issuer": {issuer1}, "its root": {root1}, "both": {root1, issuer1}} {
		x.set(tainted...)
		_, err := w.native(shows(old), askNative(""))
		wantStatus(t, err, codes.Unauthenticated, csr.ReasonSVIDTainted, "")
		_, err = w.istio(shows(old), ask(""))
		wantStatus(t, err, codes.Unauthenticated, csr.ReasonSVIDTainted, "")
		stream, err := chanceryv1.NewIssuanceClient(w.dial(old)).Sync(w.context(call{}))
		if err == nil {
			_, err = stream.Recv()
		}
		wantStatus(t, err, codes.Unauthenticated, csr.ReasonSVIDTainted, "")
		for what, c := range map[string]call{"of another issuer": shows(next), "with a token": shows(old, good...), "by token": {headers: good}} {
			if resp, err := w.native(c, askNative("")); err != nil || resp.GetResults()[0].GetCertificate() == nil {
				t.Errorf("%s, %s: %v, %v", name, what, err, resp.GetResults())
			}
		}
		_, err = w.native(shows(old, bearer(token(claims{audience: "other"})).headers...), askNative(""))
		wantStatus(t, err, codes.Unauthenticated, csr.ReasonTokenAudience, "")
	}
	x.set()
	if _, err := w.native(shows(old), askNative("")); err != nil {
		t.Errorf("untainted: %v", err)
	}
	n := 0
	for _, r := range w.records(audit.Denied) {
		if r.Reason == csr.ReasonSVIDTainted && strings.Contains(r.Detail, fmt.Sprintf("%x", old.Leaf().SerialNumber)) {
			n++
		}
	}
	if n != 9 {
		t.Errorf("the audit log has %d of 9 refusals", n)
	}
}

// TestD16TaintWhileARequestWaits checks that the caller's chain is checked for taints again before signing, so a taint
// that arrives after authentication refuses the request.
func TestD16TaintWhileARequestWaits(t *testing.T) {
	var asked atomic.Int32
	w := newEndpoint(t, withPods, func(_ *endpoint, c *csr.Config) {
		distributor(c).OnTainted = func(*x509.Certificate) bool { return asked.Add(1) > 2 } // authentication makes two calls: issuer and root
	})
	resp, err := w.native(shows(w.svid(webURI, freshPod("uid-web"))), askNative(""))
	if err != nil || resp.GetResults()[0].GetRefusal().GetReason() != csr.ReasonSVIDTainted {
		t.Errorf("got %v, %v", resp.GetResults(), err)
	}
}

// TestD4NothingIsSignedForWhoWaits checks that a request is refused as not ready if the issuer becomes unavailable
// after the request was accepted, as when the server learns of a taint.
func TestD4NothingIsSignedForWhoWaits(t *testing.T) {
	var calls atomic.Int32
	w := newEndpoint(t, func(w *endpoint, c *csr.Config) {
		issuer := standIn(c).Issuer
		standIn(c).Issuer = func() (*ca.Issuer, error) {
			if calls.Add(1) > 1 {
				return nil, errNotReady
			}
			return issuer()
		}
	})
	resp, err := w.native(bearer(token(claims{})), askNative(""))
	if err != nil || codes.Code(resp.GetResults()[0].GetRefusal().GetCode()) != codes.Unavailable || resp.GetResults()[0].GetRefusal().GetReason() != csr.ReasonNotReady {
		t.Errorf("got %v, %v", resp.GetResults(), err)
	}
	// The server refuses on its first look at the issuer, and does not wait for one.
	before := calls.Load()
	_, err = w.istio(bearer(token(claims{})), ask(""))
	if looks := calls.Load() - before; status.Code(err) != codes.Unavailable || looks != 1 {
		t.Errorf("got %v, after %d looks at the issuer", err, looks)
	}
}
