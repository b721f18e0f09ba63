package distribute

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

// BundlesConfig configures a BundleSource.
type BundlesConfig struct {
	Domain    trust.Domain
	Authority *authority.Manager
	Sealer    *keys.Sealer
	Keys      keys.Store // nil without one
	Logger    *slog.Logger
}

// BundleSource provides the current document's bundle, its signer and the tainted authorities. Every request needs
// them, so they are computed once per document. All methods but Reconcile are safe for concurrent use.
type BundleSource struct {
	config   BundlesConfig
	snapshot atomic.Pointer[snapshot]
	logged   string // last logged reason for having no key; used by Reconcile
}

// snapshot holds what is derived from one document.
type snapshot struct {
	doc     *document.Document
	bundle  *trust.Bundle
	noRoots error // why there is no bundle
	public  []byte
	sealed  []byte // the private half of the bundle key, as stored
	history []byte // the statements that lead to the bundle key
	signer  *trust.BundleSigner
	noKey   error           // why there is no signer
	tainted map[string]bool // the SubjectPublicKeyInfo of each tainted authority
	issuers map[string]bool // the SubjectPublicKeyInfo of each issuer
}

// NewBundleSource returns a source.
func NewBundleSource(c BundlesConfig) *BundleSource { return &BundleSource{config: c} }

var errNoBundleKey = errors.New("the authority document has no bundle key; restore the state from a backup")

// current returns the snapshot of the current document, computing it if needed.
func (s *BundleSource) current() *snapshot {
	doc := s.config.Authority.Document()
	last := s.snapshot.Load()
	if last != nil && last.doc == doc {
		return last
	}
	td := s.config.Domain
	k := &snapshot{doc: doc, noKey: errNoBundleKey, issuers: map[string]bool{}, tainted: map[string]bool{}}
	k.bundle, k.noRoots = doc.Bundle(td)
	if last != nil && k.bundle != nil && k.bundle.SameRoots(last.bundle) &&
		k.bundle.Generation() == last.bundle.Generation() {
		k.bundle = last.bundle // keeps caches keyed by this pointer valid
	}
	if state := doc.Domains[td.String()]; state != nil {
		if b := state.BundleKey; b != nil {
			k.public = b.Public
			k.sealed = b.Key
			k.history = state.KeyHistory
			if last != nil && bytes.Equal(last.sealed, b.Key) && bytes.Equal(last.public, b.Public) {
				k.signer = last.signer
				k.noKey = last.noKey
			} else {
				k.signer, k.noKey = s.open(b)
			}
		}
		for i := range state.Authorities {
			a := &state.Authorities[i]
			cert, err := a.X509()
			if err != nil { // then there is no bundle, and nothing verifies
				continue
			}
			key := string(cert.RawSubjectPublicKeyInfo)
			if a.Tainted != nil {
				k.tainted[key] = true
			}
			if a.Kind == document.KindIssuer {
				k.issuers[key] = true
			}
		}
	}
	s.snapshot.CompareAndSwap(last, k)
	return k
}

// openTimeout limits the call to a key store.
const openTimeout = 10 * time.Second

// open returns the signer of a bundle key, which is sealed in the document or kept in a key store.
func (s *BundleSource) open(b *document.BundleKey) (*trust.BundleSigner, error) {
	ctx, cancel := context.WithTimeout(context.Background(), openTimeout)
	defer cancel()
	key, err := b.Open(ctx, s.config.Domain, s.config.Sealer, s.config.Keys)
	if err != nil {
		return nil, err
	}
	return trust.BundleSignerOf(key), nil
}

// reopen tries again to open a key whose store has failed.
func (s *BundleSource) reopen() {
	last := s.current()
	if state := last.doc.Of(s.config.Domain); last.noKey != nil && last.public != nil && state.BundleKey.KeyRef != "" {
		k := *last
		k.signer, k.noKey = s.open(state.BundleKey)
		s.snapshot.CompareAndSwap(last, &k)
	}
}

// Bundle returns the current document's roots, even if nothing can be issued.
func (s *BundleSource) Bundle() (*trust.Bundle, error) {
	k := s.current()
	return k.bundle, k.noRoots
}

// Signer returns the bundle signer, which stays the same while the key does. It fails while this server knows of a
// taint that its document lacks.
func (s *BundleSource) Signer() (*trust.BundleSigner, error) {
	if err := s.config.Authority.MaySign(); err != nil {
		return nil, err
	}
	k := s.current()
	return k.signer, k.noKey
}

// Key returns the public key, and why it cannot sign.
func (s *BundleSource) Key() (public []byte, err error) {
	k := s.current()
	return k.public, k.noKey
}

// KeyHistory returns the statements that lead to the signer's key.
func (s *BundleSource) KeyHistory() []byte { return s.current().history }

// Tainted reports whether a certificate's key is that of an authority that is tainted.
func (s *BundleSource) Tainted(cert *x509.Certificate) bool {
	return s.current().tainted[string(cert.RawSubjectPublicKeyInfo)]
}

// OwnIssuer reports whether a certificate has the key of one of this CA's issuers, active or not. It compares keys,
// because another CA can copy an issuer's name and key identifier.
func (s *BundleSource) OwnIssuer(cert *x509.Certificate) bool {
	return s.current().issuers[string(cert.RawSubjectPublicKeyInfo)]
}

// Reconcile opens the key again after its store has failed, and logs why bundles are unsigned. Call it periodically.
func (s *BundleSource) Reconcile() {
	s.reopen()
	err := s.current().noKey
	if err == nil {
		s.logged = ""
		return
	}
	if s.logged == err.Error() {
		return
	}
	s.logged = err.Error()
	s.config.Logger.Error(
		"bundles are not signed: agents that pinned the bundle key reject roots and CRLs from this server and "+
			"keep their current ones",
		"reason", err.Error())
}
