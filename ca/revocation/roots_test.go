package revocation

import (
	"bytes"
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/test/memkeys"
	"github.com/chancery-project/chancery/test/process"
)

// lockableKeys is a key store in which one key can be made unavailable.
type lockableKeys struct {
	keys.Store
	locked string
}

func (s *lockableKeys) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	if ref == s.locked {
		return nil, errors.New("the key is disabled")
	}
	return s.Store.Open(ctx, ref)
}

func TestRootCRL(t *testing.T) {
	store := &lockableKeys{Store: memkeys.New()}
	inStore := func(c *authority.Config) { c.Keys = store }
	w := start(t, true, inStore)
	root := must(w.authority.Document().Active(td, document.KindRoot))
	first := w.refresh()
	if len(first.RootCRLs) != 1 || len(first.CRLs) != 1 {
		t.Fatalf("%d CRLs of roots and %d of issuers", len(first.RootCRLs), len(first.CRLs))
	}
	crl := must(x509.ParseRevocationList(first.RootCRLs[0]))
	issuers := must(x509.ParseRevocationList(first.CRLs[0]))
	if err := crl.CheckSignatureFrom(must(root.X509())); err != nil || crl.Number.Cmp(issuers.Number) != 0 ||
		crl.NextUpdate.Unix() != w.manager.numbers.listing.Until.Unix() { // the issuer's own end may cut its CRL shorter
		t.Errorf("CRL %s until %s: %v", crl.Number, crl.NextUpdate, err)
	}
	if !bytes.Contains(must(os.ReadFile(w.replica.AuditFile)), []byte(`"issuer":"`+root.ID+`"`)) {
		t.Error("the audit log has no record of it")
	}

	w.revoke(document.Predicate{Serial: serial(w.issue(web, "a"))})
	if !bytes.Equal(w.last().RootCRLs[0], crl.Raw) {
		t.Error("a revocation used the root's key")
	}
	later := func(d time.Duration) [][]byte {
		return w.manager.rootCRLs.update(t.Context(), w.authority.Document(), w.manager.numbers.listing, nil, time.Now().Add(d))
	}
	store.locked = root.KeyRef
	if lists := later(crlLifetime * 2 / 3); len(lists) != 1 || !bytes.Equal(lists[0], crl.Raw) {
		t.Error("without the key, the last CRL is not kept")
	}
	store.locked = ""
	renewed := must(x509.ParseRevocationList(later(crlLifetime * 3 / 4)[0]))
	if renewed.Number.Cmp(crl.Number) <= 0 || len(renewed.RevokedCertificateEntries) != 0 {
		t.Errorf("the renewed CRL has number %s and %d entries", renewed.Number, len(renewed.RevokedCertificateEntries))
	}

	store.locked = root.KeyRef
	w = w.restart(inStore)
	leaf := w.issue(db, "a")
	if r := w.revoke(document.Predicate{Serial: serial(leaf)}); r.Delayed != nil || !w.listed()[serial(leaf)] ||
		len(w.last().RootCRLs) != 0 {
		t.Errorf("revoking without the root's key: %v, %d CRLs of roots", r.Delayed, len(w.last().RootCRLs))
	}
}

// hangingKeys is a key store that, like a PKCS#11 module, ignores the context while one key does not open.
type hangingKeys struct {
	keys.Store
	hanging string
	release chan struct{}
	opened  atomic.Int32 // counts the calls for that key
}

func (s *hangingKeys) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	if ref == s.hanging {
		s.opened.Add(1)
		<-s.release
	}
	return s.Store.Open(ctx, ref)
}

func TestHangingRootKeyDoesNotBlockRevocations(t *testing.T) {
	store := &hangingKeys{Store: memkeys.New(), release: make(chan struct{})}
	w := start(t, true, func(c *authority.Config) { c.Keys = store })
	root := must(w.authority.Document().Active(td, document.KindRoot))
	store.hanging = root.KeyRef
	if !process.Full() {
		w.manager.rootCRLs.wait = time.Millisecond
	}
	release := sync.OnceFunc(func() { close(store.release) })
	defer release()
	if first := w.refresh(); len(first.CRLs) != 1 || len(first.RootCRLs) != 0 {
		t.Fatalf("%d CRLs of roots and %d of issuers", len(first.RootCRLs), len(first.CRLs))
	}
	review := func() [][]byte {
		return w.manager.rootCRLs.update(t.Context(), w.authority.Document(), w.manager.numbers.listing, nil, time.Now().Add(2*reviewEvery))
	}
	leaf := w.issue(web, "a")
	w.revoke(document.Predicate{Serial: serial(leaf)})
	if !w.listed()[serial(leaf)] || len(review()) != 0 {
		t.Fatal("the revocation is not listed, or the root has a CRL without its key")
	}

	release()
	<-w.manager.rootCRLs.byID[root.ID].attempt.done
	if lists := review(); len(lists) != 1 || store.opened.Load() != 1 {
		t.Errorf("%d CRLs of roots after %d uses of the key; want the late one", len(lists), store.opened.Load())
	}
}
