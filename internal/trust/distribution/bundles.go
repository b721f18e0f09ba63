package distribution

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
)

// BundlesConfig configures a BundleSource.
type BundlesConfig struct {
	Domain    trust.Domain
	Authority *authority.Manager
	Sealer    *keys.Sealer
	Keys      keys.Store // nil without one
	Log       *audit.Log
	Logger    *slog.Logger
}

// BundleSource provides the current document's bundle, its signer and the tainted authorities. Every request needs
// them, so they are computed once per document. All methods but Mind are safe for concurrent use.
type BundleSource struct {
	config   BundlesConfig
	snapshot atomic.Pointer[snapshot]
	endorsed atomic.Pointer[endorsed]
	logged   string    // last logged reason for having no key; used by Mind
	next     time.Time // earliest time of Mind's next attempt to create it
}

// snapshot holds what is derived from one document.
type snapshot struct {
	doc     *document.Document
	bundle  *trust.Bundle
	noRoots error // why there is no bundle
	public  []byte
	sealed  []byte
	history []byte
	signer  *trust.BundleSigner
	noKey   error // why there is no signer
	tainted map[string]bool
	issuers map[string]bool // by public key, like tainted
	pin     string          // see Document.ServerPin
}

// NewBundleSource returns a source.
func NewBundleSource(c BundlesConfig) *BundleSource { return &BundleSource{config: c} }

// ErrNoBundleKey means that an older version created the authority and no bundle key has been added yet.
var ErrNoBundleKey = errors.New("the authority document has no bundle key yet; the leader creates it")

// of returns the snapshot of the current document, computing it if needed.
func (s *BundleSource) of() *snapshot {
	doc := s.config.Authority.Document()
	was := s.snapshot.Load()
	if was != nil && was.doc == doc {
		return was
	}
	td := s.config.Domain
	k := &snapshot{doc: doc, noKey: ErrNoBundleKey, issuers: map[string]bool{}, tainted: map[string]bool{}}
	k.pin = doc.ServerPin(td)
	k.bundle, k.noRoots = doc.Bundle(td)
	if was != nil && k.bundle != nil && k.bundle.SameRoots(was.bundle) &&
		k.bundle.Generation() == was.bundle.Generation() {
		k.bundle = was.bundle // keeps caches keyed by this pointer valid
	}
	if state := doc.Domains[td.String()]; state != nil {
		if b := state.BundleKey; b != nil {
			k.public = b.Public
			k.sealed = b.Key
			k.history = state.KeyHistory
			if was != nil && bytes.Equal(was.sealed, b.Key) && bytes.Equal(was.public, b.Public) {
				k.signer = was.signer
				k.noKey = was.noKey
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
	s.snapshot.CompareAndSwap(was, k)
	return k
}

// openTimeout limits the call to a key store.
const openTimeout = 10 * time.Second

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
	was := s.of()
	if state := was.doc.Of(s.config.Domain); was.noKey != nil && was.public != nil && state.BundleKey.KeyRef != "" {
		k := *was
		k.signer, k.noKey = s.open(state.BundleKey)
		s.snapshot.CompareAndSwap(was, &k)
	}
}

// Bundle returns the current document's roots, even if nothing can be issued.
func (s *BundleSource) Bundle() (*trust.Bundle, error) {
	k := s.of()
	return k.bundle, k.noRoots
}

// Signer returns the bundle signer, which stays the same while the key does. It fails while this server knows of a
// taint that its document lacks.
func (s *BundleSource) Signer() (*trust.BundleSigner, error) {
	if err := s.config.Authority.MaySign(); err != nil {
		return nil, err
	}
	k := s.of()
	return k.signer, k.noKey
}

// Key returns the public key, and why it cannot sign. Both are nil while there is no key.
func (s *BundleSource) Key() (public []byte, err error) {
	k := s.of()
	if errors.Is(k.noKey, ErrNoBundleKey) {
		return nil, nil
	}
	return k.public, k.noKey
}

// Tainted reports whether a certificate's key is that of an authority that is tainted.
func (s *BundleSource) Tainted(cert *x509.Certificate) bool {
	return s.of().tainted[string(cert.RawSubjectPublicKeyInfo)]
}

// keyRetryInterval spaces the attempts to create the key, each of which is audited.
const keyRetryInterval = time.Minute

// Mind creates a missing key if this server is the leader, and logs why bundles are unsigned. Call it periodically.
func (s *BundleSource) Mind(ctx context.Context) {
	s.reopen()
	k := s.of()
	if k.noKey == nil {
		s.logged = ""
		return
	}
	err := k.noKey
	if now := time.Now(); errors.Is(err, ErrNoBundleKey) && s.config.Authority.IsLeader() && !now.Before(s.next) {
		s.next = now.Add(keyRetryInterval)
		if err = s.make(ctx); err == nil || errors.Is(err, replica.ErrNotLeader) {
			return
		}
	}
	if s.logged == err.Error() {
		return
	}
	s.logged = err.Error()
	if errors.Is(err, ErrNoBundleKey) {
		s.config.Logger.Warn("bundles are not signed yet; agents that start now pin no key", "reason", err.Error())
		return
	}
	s.config.Logger.Error(
		"bundles are not signed: agents that pinned the bundle key reject roots and CRLs from this server and "+
			"keep their current ones",
		"reason", err.Error())
}

// make creates the key, after recording that in the audit log.
func (s *BundleSource) make(ctx context.Context) error {
	c := s.config
	if c.Authority.Document().Domains[c.Domain.String()] == nil {
		return fmt.Errorf("the authority document has no entry for trust domain %s", c.Domain)
	}
	if err := c.Log.Append(audit.Record{
		Event: audit.Admin, Actor: "server",
		Detail: "making the bundle key, which an authority of an older version lacks",
	}); err != nil {
		return err
	}
	err := c.Authority.ChangeAsLeader(ctx, func(next *document.Document) error {
		made, err := document.MakeBundleKey(next, c.Domain, c.Sealer)
		if err == nil && !made {
			err = replica.ErrUnchanged
		}
		return err
	})
	if err != nil {
		return err
	}
	if b := c.Authority.Document().State(c.Domain).BundleKey; b != nil {
		c.Logger.Info("bundle key created: agents pin it and accept only roots that it signs",
			"fingerprint", trust.KeyFingerprint(b.Public))
	}
	return nil
}
