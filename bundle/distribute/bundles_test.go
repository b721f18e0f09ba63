package distribute

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
)

// cut is a store whose Load fails while off is set.
type cut struct {
	store.Store
	off atomic.Bool
}

var errCut = errors.New("the network is down")

func (c *cut) Load(ctx context.Context) ([]byte, uint64, error) {
	if c.off.Load() {
		return nil, 0, errCut
	}
	return c.Store.Load(ctx)
}

// bundlesServer is a replica with its bundle source.
type bundlesServer struct {
	*authority.Manager
	source *BundleSource
	logs   bytes.Buffer // of source
}

// openBundles opens a replica and its bundle source.
func openBundles(c *catest.CA, name string, changes ...func(*authority.Config)) *bundlesServer {
	s := &bundlesServer{Manager: c.Open(name, changes...).Authority}
	s.source = NewBundleSource(BundlesConfig{
		Domain: td, Authority: s.Manager, Sealer: c.Sealer, Logger: slog.New(slog.NewTextHandler(&s.logs, nil)),
	})
	return s
}

// taint taints the root.
func taint(next *document.Document) error {
	root, err := next.Active(td, document.KindRoot)
	if err == nil {
		now := time.Now().UTC()
		root.Tainted = &now
	}
	return err
}

// TestD6BundleKeyOfAnInit checks that Init creates the bundle key, and that the signer and the bundle are reused across
// unrelated changes to the document.
func TestD6BundleKeyOfAnInit(t *testing.T) {
	s := openBundles(catest.New(t), "a")
	first := must(s.source.Signer())
	b := must(s.source.Bundle())
	if err := first.Sign(b.DER()).Verify(first.Public()); err != nil || len(b.Roots()) != 1 || b.Generation() != 1 {
		t.Errorf("%v, %d roots", err, len(b.Roots()))
	}
	if err := s.Change(t.Context(), func(next *document.Document) error { next.State(td).CRLNumber++; return nil }); err != nil {
		t.Fatal(err)
	}
	if must(s.source.Signer()) != first || must(s.source.Bundle()) != b {
		t.Error("what did not change is another one after a change of the document")
	}
	if err := s.Change(t.Context(), func(next *document.Document) error { next.State(td).Generation++; return nil }); err != nil {
		t.Fatal(err)
	}
	if must(s.source.Bundle()).Generation() != 2 {
		t.Error("another generation is not seen")
	}
}

// TestD6BundleKeyThatDoesNotOpen checks that a bundle key that cannot be unsealed is not replaced, since agents would
// reject a new one. The consequence is logged once, and the issuer stays available.
func TestD6BundleKeyThatDoesNotOpen(t *testing.T) {
	a := openBundles(catest.New(t), "a")
	if err := a.Change(t.Context(), func(next *document.Document) error { next.State(td).BundleKey.Key[20] ^= 1; return nil }); err != nil {
		t.Fatal(err)
	}
	if !a.Election.TakeLease(t.Context()) {
		t.Fatal("nobody drives")
	}
	version := a.Document().Version
	for range 3 {
		a.source.Reconcile()
	}
	if _, err := a.source.Signer(); err == nil || !strings.Contains(err.Error(), "unsealing bundle key") {
		t.Errorf("got %v", err)
	}
	if a.Document().Version != version {
		t.Error("another one was made")
	}
	if n := strings.Count(a.logs.String(), "reject roots and CRLs from this server"); n != 1 {
		t.Errorf("said %d times: %s", n, &a.logs)
	}
	if _, err := a.Signing.Issuer(); err != nil {
		t.Errorf("nothing is issued: %v", err)
	}
}

// TestD4TaintOfTwoKeepers checks that a replica that is cut off from the store stops signing certificates, CRLs,
// bundles and downstream issuers once a high-water mark reveals a taint, until it has read the document. It still
// serves its existing bundle.
func TestD4TaintOfTwoKeepers(t *testing.T) {
	c := catest.New(t)
	a := openBundles(c, "a")
	network := &cut{Store: c.Store}
	b := openBundles(c, "b", func(c *authority.Config) { c.Store = network })
	signs := func(s *bundlesServer) []error {
		_, issuer := s.Signing.Issuer()
		_, crls := s.CRLs.Signers(t.Context())
		_, bundle := s.source.Signer()
		_, below := s.Downstream.SignIssuer(t.Context(), must(ca.GenerateKey(ca.P256)).Public(), ca.IssuerTerms{TTL: time.Hour}, audit.Requester{Method: "test"})
		return []error{issuer, crls, bundle, below}
	}
	if err := errors.Join(signs(b)...); err != nil {
		t.Fatal(err)
	}
	network.off.Store(true)
	if err := a.Change(t.Context(), taint); err != nil {
		t.Fatal(err)
	}
	if b.Refresh(t.Context()); errors.Join(signs(b)...) != nil {
		t.Error("it cannot know yet, and signs nothing")
	}
	if err := b.AgentMarks.Check(a.AgentMarks.Current()); err != nil {
		t.Fatal(err)
	}
	for i, err := range signs(b) {
		if !errors.Is(err, replica.ErrTainted) {
			t.Errorf("%d: %v", i, err)
		}
	}
	if err := errors.Join(signs(a)...); err != nil { // the replica that has the document keeps signing
		t.Errorf("who has the document: %v", err)
	}
	if _, err := b.source.Bundle(); err != nil {
		t.Errorf("the bundle, which was signed before: %v", err)
	}
	if b.Refresh(t.Context()); !errors.Is(b.Err(), replica.ErrTainted) {
		t.Errorf("not ready for another reason: %v", b.Err())
	}
	network.off.Store(false)
	b.Refresh(t.Context())
	if err := errors.Join(signs(b)...); err != nil || b.Err() != nil {
		t.Errorf("once it has the document: %v, %v", err, b.Err())
	}
}

// TestD16Tainted checks that a taint takes effect with the document change, and matches certificates by public key.
func TestD16Tainted(t *testing.T) {
	a := openBundles(catest.New(t), "a")
	root := must(a.source.Bundle()).Roots()[0]
	issuer := must(a.Signing.Issuer()).Certificate()
	check := func(cert *x509.Certificate, want bool) {
		t.Helper()
		if got := a.source.Tainted(cert); got != want {
			t.Errorf("%s: %v", cert.Subject, got)
		}
	}
	check(root, false)
	check(issuer, false)
	if err := a.Change(t.Context(), taint); err != nil {
		t.Fatal(err)
	}
	check(root, true)
	check(issuer, false)
	renamed := *issuer // another certificate with the root's key
	renamed.RawSubjectPublicKeyInfo = root.RawSubjectPublicKeyInfo
	check(&renamed, true)
}
