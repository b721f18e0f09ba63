package authority

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// IssuersConfig configures Issuers.
type IssuersConfig struct {
	Domain   trust.Domain
	Sealer   *keys.Sealer
	Keys     keys.Store // nil if keys are sealed into the document
	Log      *audit.Log
	Profiles []*ca.Profile // each issuer is checked against them before use
}

// KeyedIssuer is an issuer with its key, which package ca hides.
type KeyedIssuer struct {
	*ca.Issuer
	Key crypto.Signer
}

// Issuers opens the issuers of an authority document and caches them by ID. It finds keys from plugged-in files only in
// this cache. It never changes the document or chooses the active issuer. All methods are safe for concurrent use.
type Issuers struct {
	config  IssuersConfig
	logID   func() uint32 // returns the log ID for serials
	maySign func() error  // returns an error while signing is blocked
	// lacksKey returns the error for an issuer whose key is neither in the document nor in a key store.
	lacksKey func(*document.Authority) error

	byID sync.Map // of KeyedIssuer
	// Cached results of Bounded, one for each of a migration's two issuers.
	capped, cappedSecond atomic.Pointer[cappedIssuer]
}

// NewIssuers returns an empty cache, for checks outside a server.
func NewIssuers(c IssuersConfig) *Issuers {
	return &Issuers{
		config: c, logID: func() uint32 { return ca.MinLogID }, maySign: func() error { return nil },
		lacksKey: func(*document.Authority) error { return errPlugged },
	}
}

// Keep adds an issuer to the cache.
func (h *Issuers) Keep(i KeyedIssuer) { h.byID.Store(i.SKI(), i) }

// Get returns a cached issuer.
func (h *Issuers) Get(id string) (KeyedIssuer, bool) {
	v, ok := h.byID.Load(id)
	if !ok {
		return KeyedIssuer{}, false
	}
	return v.(KeyedIssuer), true
}

// heldKey returns an issuer's key if this process has it, and otherwise nil.
func (h *Issuers) heldKey(x *document.Authority) crypto.Signer {
	have, ok := h.Get(x.ID)
	if cert, err := x.X509(); !ok || err != nil || !trust.SameKey(cert.PublicKey, have.Key.Public()) {
		return nil
	}
	return have.Key
}

// evict removes the issuers, with their keys, for which keep returns false.
func (h *Issuers) evict(keep func(id string) bool) {
	for id := range h.byID.Range {
		if !keep(id.(string)) {
			h.byID.Delete(id)
		}
	}
}

// Len returns the number of cached issuers.
func (h *Issuers) Len() int {
	n := 0
	h.byID.Range(func(any, any) bool { n++; return true })
	return n
}

// Is reports whether the open issuer i is up to date with the document's entry x: it has the same certificate, path,
// cross-certificates, SVID key type, trust domain and bundle.
func (h *Issuers) Is(i *ca.Issuer, doc *document.Document, x *document.Authority) bool {
	chain, err := x.Path()
	if err != nil || !i.Certificate().Equal(chain[0]) {
		return false
	}
	unlisted := func(c *x509.Certificate) bool { return !slices.ContainsFunc(chain, c.Equal) }
	state := doc.Of(h.config.Domain)
	rootIndex := len(i.Path()) - 1
	// x may be stored without its path
	otherPath := len(chain) > 1 && slices.ContainsFunc(i.Path()[:rootIndex], unlisted)
	otherRoot := pki.ID(i.Path()[rootIndex]) != x.Root && state.Authorities.Get(document.KindRoot, x.Root) != nil
	if otherPath || otherRoot {
		return false
	}
	cross := state.CrossSigning().Certificates(x, time.Now())
	if !slices.EqualFunc(i.Chain()[rootIndex:], cross, (*x509.Certificate).Equal) {
		return false
	}
	if i.SVIDKeyType() != h.svidKeyType(doc, x) {
		return false
	}
	bundle, err := doc.Bundle(h.config.Domain)
	return err == nil && x.DomainOf(bundle.Domain()) == i.Domain() && bundle.SameRoots(i.Bundle()) &&
		bundle.Generation() == i.Bundle().Generation()
}

// svidKeyType returns the key type of the SVIDs under an authority.
func (h *Issuers) svidKeyType(d *document.Document, x *document.Authority) ca.KeyType {
	return cmp.Or(ca.KeyType(d.OrEmpty(h.config.Domain).Authorities.SVIDKeyType(x)), ca.P256)
}

// Check lints sample certificates of an issuer under each profile. It runs before the issuer is stored, so that the
// next start never finds an unusable one.
func (h *Issuers) Check(i *ca.Issuer) error {
	if err := i.SelfCheck(h.config.Profiles...); err != nil {
		return fmt.Errorf("issuer %s rejected: %w", i.SKI(), err)
	}
	return nil
}

// Open returns an issuer of the document, in any state. It reuses a cached issuer, which is the only source of keys
// from plugged-in files.
func (h *Issuers) Open(ctx context.Context, d *document.Document, x *document.Authority) (KeyedIssuer, error) {
	c := h.config
	chain, err := x.Path()
	if err != nil {
		return KeyedIssuer{}, err
	}
	var key crypto.Signer
	if have, ok := h.Get(x.ID); ok {
		if h.Is(have.Issuer, d, x) {
			return have, nil
		}
		// The roots or the key's certificate changed. A key store that hangs must not delay the new document.
		if trust.SameKey(chain[0].PublicKey, have.Key.Public()) {
			key = have.Key
			if len(chain) == 1 && !x.HasKey() { // stored without its path; see UpdateChains
				chain = append(chain, have.Chain()...)
			}
		}
	}
	if key == nil {
		if !x.HasKey() {
			return KeyedIssuer{}, h.lacksKey(x)
		}
		if key, err = x.OpenKey(ctx, c.Domain, c.Sealer, c.Keys); err != nil {
			return KeyedIssuer{}, err
		}
	}
	return h.withKey(d, x, chain, key)
}

// withKey returns an issuer of the document, given its path and its key.
func (h *Issuers) withKey(
	d *document.Document, x *document.Authority, chain []*x509.Certificate, key crypto.Signer,
) (KeyedIssuer, error) {
	c := h.config
	bundle, err := d.Bundle(c.Domain)
	if err != nil {
		return KeyedIssuer{}, err
	}
	issuer, err := ca.NewIssuer(ca.IssuerConfig{
		Domain: x.DomainOf(bundle.Domain()), Key: key, Chain: chain, Bundle: bundle, LogID: h.logID(), Log: c.Log,
		Root: x.Root, Cross: d.Of(c.Domain).CrossSigning().Certificates(x, time.Now()), OwnCross: x.Chain == "",
		SVIDKeyType: h.svidKeyType(d, x),
	})
	return KeyedIssuer{issuer, key}, err
}

// Root opens a root for signing and returns it with its key. An empty id selects the active root. It returns ErrOffline
// if the key is external.
func (h *Issuers) Root(ctx context.Context, d *document.Document, id string) (*ca.Issuer, crypto.Signer, error) {
	c := h.config
	root, err := d.Active(c.Domain, document.KindRoot)
	if err != nil {
		return nil, nil, err
	}
	if id != "" {
		if root = d.State(c.Domain).Authorities.Get(document.KindRoot, id); root == nil {
			return nil, nil, fmt.Errorf("the authority document has no root %s", id)
		}
	}
	if err := h.maySign(); err != nil {
		return nil, nil, err
	}
	if !root.HasKey() {
		return nil, nil, ErrOffline
	}
	cert, err := root.X509()
	if err != nil {
		return nil, nil, err
	}
	key, err := root.OpenKey(ctx, c.Domain, c.Sealer, c.Keys)
	if err != nil {
		return nil, nil, err
	}
	bundle, err := d.Bundle(c.Domain)
	if err != nil {
		return nil, nil, err
	}
	signer, err := ca.NewIssuer(ca.IssuerConfig{
		Domain: root.DomainOf(bundle.Domain()), Key: key, Chain: []*x509.Certificate{cert}, Bundle: bundle,
		LogID: h.logID(), Log: c.Log,
	})
	return signer, key, err
}

// Try opens, checks and caches an issuer of a document that is about to be stored. A crash in between leaves an issuer
// that has signed nothing.
func (h *Issuers) Try(ctx context.Context, next *document.Document, x *document.Authority) error {
	use, err := h.Open(ctx, next, x)
	if err != nil {
		return err
	}
	if err := h.Check(use.Issuer); err != nil {
		return err
	}
	h.Keep(use)
	return nil
}

// TryOut builds the issuer as a server would, lints sample certificates under each profile, and tests its key.
func (h *Issuers) TryOut(key crypto.Signer, b *trust.Bundle, chain []*x509.Certificate) error {
	c := h.config
	issuer, err := ca.NewIssuer(ca.IssuerConfig{
		Domain: b.Domain(), Key: key, Chain: chain, Bundle: b, LogID: h.logID(), Log: c.Log,
	})
	if err != nil {
		return err
	}
	if err := issuer.SelfCheck(c.Profiles...); err != nil {
		return err
	}
	return keys.Check(key)
}

// MaxTTL returns the longest leaf lifetime of the profiles, and at least ca.DefaultMaxTTL.
func MaxTTL(profiles []*ca.Profile) time.Duration {
	longest := ca.DefaultMaxTTL
	for _, p := range profiles {
		longest = max(longest, p.MaxTTL())
	}
	return longest
}

// ErrOffline means that the root key is external, so this server cannot sign issuers.
var ErrOffline = errors.New(
	"the root key is held externally, so this server cannot renew its issuer: use `chancery authority " +
		"csr` and `authority import`, or set `parent` in the config")
