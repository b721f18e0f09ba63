package document

import (
	"bytes"
	"context"
	"crypto"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Authority is a root or an issuer.
type Authority struct {
	ID          string         `json:"id"` // subject key identifier in hex
	Kind        AuthorityKind  `json:"kind"`
	State       AuthorityState `json:"state"`
	Generation  uint64         `json:"generation"` // bundle generation when it was added
	Certificate string         `json:"certificate"`
	Chain       string         `json:"chain,omitempty"`  // PEM: the path to its root, then cross-certificates
	Key         []byte         `json:"key,omitempty"`    // sealed PKCS#8; empty if the key is stored elsewhere
	KeyRef      string         `json:"keyRef,omitempty"` // of a key in a key store; see keys.Store
	Created     time.Time      `json:"created"`
	Retired     *time.Time     `json:"retired,omitempty"` // when it stopped signing certificates
	// Wanted marks a prepared issuer from an admin or parent CA, or a new issuer of Secrets. It signs once its CRL is
	// distributed.
	Wanted  bool       `json:"wanted,omitempty"`
	CRL     []byte     `json:"crl,omitempty"`     // its last CRL, kept if its key may become unavailable
	Root    string     `json:"root,omitempty"`    // ID of the root above an issuer; see RootID
	Tainted *time.Time `json:"tainted,omitempty"` // when its key was declared compromised
	Domain  string     `json:"domain,omitempty"`  // its trust domain, if not the current one; see DomainState
	// SVIDKeyType is the ML-DSA type of the issuers and SVIDs under a root, or empty. It never changes once the root has
	// been distributed.
	SVIDKeyType string `json:"svidKeyType,omitempty"`
}

// AuthorityKind distinguishes roots from issuers.
type AuthorityKind string

// AuthorityState is the stage of an authority's life cycle.
type AuthorityState string

// Kinds and states.
const (
	KindRoot   AuthorityKind = "root"
	KindIssuer AuthorityKind = "issuer"

	StatePrepared AuthorityState = "prepared" // trusted, but signs only CRLs
	StateActive   AuthorityState = "active"   // signs, or is the active issuer's root
	StateRetiring AuthorityState = "retiring" // trusted until its certificates have expired
	StateSecrets  AuthorityState = "secrets"  // an issuer that signs only certificates in Secrets; see SecretIssuer
)

// Key is an authority's key as it is added to the document: a key store reference, or a key to seal. The zero Key is an
// external key, such as that of a plugged-in issuer or an offline root.
type Key struct {
	Signer crypto.Signer
	Ref    string
}

// seal encrypts a private key. context is the associated data, which unseal must be given again.
func seal(key crypto.Signer, context string, s *keys.Sealer) ([]byte, error) {
	pem, err := trust.EncodeKey(key)
	if err != nil {
		return nil, err
	}
	return s.Seal(pem, context), nil
}

// Seal stores a key in the authority, encrypted and bound to its kind, ID, generation and lineage. line is the
// lineage's key; see Document.LineageKey.
func (a *Authority) Seal(key Key, line trust.Domain, s *keys.Sealer) (err error) {
	a.Key, err = seal(key.Signer, a.sealContext(line), s)
	return err
}

func unseal(sealed []byte, context string, s *keys.Sealer) (crypto.Signer, error) {
	pem, err := s.Open(sealed, context)
	if err != nil {
		return nil, err
	}
	return trust.ParseKey(pem)
}

// sealContext returns the associated data of the sealed key. Changing the text makes stored keys unreadable.
func (a *Authority) sealContext(td trust.Domain) string {
	return fmt.Sprintf("key of %s %s of %s, generation %d", a.Kind, a.ID, td, a.Generation)
}

// X509 returns the authority's certificate. Its slices and its key are shared, so callers must not change those.
func (a *Authority) X509() (*x509.Certificate, error) {
	certs, err := parsed.certificates(a.Certificate)
	if err != nil || len(certs) != 1 {
		return nil, fmt.Errorf("authority %s: its certificate does not parse: %w", a.ID, err)
	}
	return certs[0], nil
}

// Certificates returns the authority's certificate and those between it and its root.
func (a *Authority) Certificates() ([]*x509.Certificate, error) {
	cert, err := a.X509()
	if err != nil || a.Chain == "" {
		return []*x509.Certificate{cert}, err
	}
	chain, err := parsed.certificates(a.Chain)
	if err != nil {
		return nil, fmt.Errorf("authority %s: its chain does not parse: %w", a.ID, err)
	}
	return append([]*x509.Certificate{cert}, chain...), nil
}

// HasKey reports whether the document or a key store has the authority's key.
func (a *Authority) HasKey() bool { return len(a.Key) > 0 || a.KeyRef != "" }

// OpenKey returns a signer with the authority's private key: unsealed, or from the key store.
func (a *Authority) OpenKey(
	ctx context.Context, td trust.Domain, s *keys.Sealer, store keys.Store,
) (crypto.Signer, error) {
	switch {
	case a.KeyRef != "" && store == nil:
		return nil, fmt.Errorf("the key of %s %s is in a key store, as %s; set `keys` in the config to that store. "+
			"To leave the store, put the former value of `keys` under `previous.keys`, restart, and run `chancery "+
			"rotate start --root`", a.Kind, a.ID, a.KeyRef)
	case a.KeyRef != "":
		return store.Open(ctx, a.KeyRef)
	case len(a.Key) == 0:
		return nil, fmt.Errorf("the key of %s %s is not stored in the document", a.Kind, a.ID)
	}
	return unseal(a.Key, a.sealContext(td), s)
}

// DomainOf returns the authority's trust domain, given the lineage's current one.
func (a *Authority) DomainOf(current trust.Domain) trust.Domain {
	return domainOr(a.Domain, current)
}

// Lifetime returns when an authority became usable, and its lifetime from then on. It excludes the backdate, which
// could use up half of a short lifetime.
func (a *Authority) Lifetime() (begin time.Time, lifetime time.Duration, _ error) {
	cert, err := a.X509()
	if err != nil {
		return time.Time{}, 0, err
	}
	if begin = cert.NotBefore; a.Created.After(begin) && a.Created.Before(cert.NotAfter) {
		begin = a.Created
	}
	return begin, cert.NotAfter.Sub(begin), nil
}

// Expired reports whether the authority's certificate or an intermediate has expired. It does not check an issuer's
// root.
func (a *Authority) Expired(now time.Time) bool {
	chain, err := a.Path()
	return err == nil && slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return now.After(c.NotAfter) })
}

// Postdated reports whether the authority's certificate or an intermediate is not yet valid.
func (a *Authority) Postdated(now time.Time) bool {
	chain, err := a.Path()
	return err == nil && slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return now.Before(c.NotBefore) })
}

// RootID returns the ID of an issuer's root, a root's own ID, or "" if it is unknown.
func (a *Authority) RootID() string {
	switch {
	case a.Kind == KindRoot:
		return a.ID
	case a.Root != "":
		return a.Root
	}
	chain, err := a.Certificates()
	if err != nil {
		return ""
	}
	return RootOf(chain)
}

// RootOf returns the ID of the root above a chain, which is the authority key identifier of its last certificate. A
// self-issued certificate without that identifier is the root itself.
func RootOf(chain []*x509.Certificate) string {
	return hex.EncodeToString(pki.ParentID(chain[len(chain)-1], nil))
}

// KeepCRL stores a CRL of this authority unless the stored one is as new, and reports whether it did.
func (a *Authority) KeepCRL(crl []byte) bool {
	cert, err := a.X509()
	if err != nil {
		return false
	}
	next, err := x509.ParseRevocationList(crl)
	if err != nil || !bytes.Equal(next.RawIssuer, cert.RawSubject) { // one key may be certified under several names
		return false
	}
	have := pki.ParseCRL(a.CRL)
	if bytes.Equal(have.RawIssuer, next.RawIssuer) && have.Number != nil && have.Number.Cmp(next.Number) >= 0 {
		return false
	}
	a.CRL = crl
	return true
}

// TaintKey returns the key of the authority in a set of taints, such as that of DomainState.Tainted. It is the kind
// followed by the ID, as in "root3fa9...".
func (a *Authority) TaintKey() string { return string(a.Kind) + a.ID }

// Reseal seals the authority's key, if it has one, with the primary sealing key.
func (a *Authority) Reseal(line trust.Domain, s *keys.Sealer) (err error) {
	a.Key, err = s.Reseal(a.Key, a.sealContext(line))
	return err
}
