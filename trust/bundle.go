package trust

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/pki"
)

// Bundle is the set of root certificates of one trust domain, with its issuers' CRLs if known, and the bundles of the
// authority's other domains (WithMigrationBundles). It is immutable; a change of roots yields a new bundle with a
// higher generation.
type Bundle struct {
	domain           Domain
	generation       uint64
	epoch            uint64 // how often the reader has changed to another bundle key
	roots            []*x509.Certificate
	pool             *x509.CertPool
	byKey            map[string]*x509.CertPool // the roots of each subject key identifier
	crls             *CRLs
	fileCRLs         *CRLs     // CRLs only for programs that read files; used while crls is nil
	migrationBundles []*Bundle // migration bundles of the same authority; not nested

	followed []*x509.Certificate // the roots of another CA in the same trust domain; see WithFollowed
	peers    *Bundle             // the roots and the followed ones; nil if none are followed
}

// NewBundle checks and sorts the roots: each must be a CA certificate that may sign certificates, and none may occur
// twice. An empty set is valid and means that nothing of this domain is trusted (Trust Domain and Bundle section 4).
func NewBundle(d Domain, generation uint64, roots []*x509.Certificate) (*Bundle, error) {
	if d.IsZero() {
		return nil, errors.New("bundle has no trust domain")
	}
	if len(roots) > MaxCertificates {
		return nil, fmt.Errorf("bundle of %s has %d roots; at most %d are allowed", d, len(roots), MaxCertificates)
	}
	sorted := slices.Clone(roots)
	slices.SortFunc(sorted, func(a, b *x509.Certificate) int { return bytes.Compare(a.Raw, b.Raw) })
	pool := x509.NewCertPool()
	byKey := map[string]*x509.CertPool{}
	for i, c := range sorted {
		if !pki.IsCA(c) {
			return nil, fmt.Errorf("bundle of %s: certificate %q is not a CA certificate", d, c.Subject)
		}
		if !pki.Allows(c, x509.KeyUsageCertSign) {
			return nil, fmt.Errorf("bundle of %s: certificate %q may not sign certificates (no keyCertSign)", d, c.Subject)
		}
		if i > 0 && c.Equal(sorted[i-1]) {
			return nil, fmt.Errorf("bundle of %s: certificate %q occurs twice", d, c.Subject)
		}
		pool.AddCert(c)
		if key := string(c.SubjectKeyId); key != "" {
			if byKey[key] == nil {
				byKey[key] = x509.NewCertPool()
			}
			byKey[key].AddCert(c)
		}
	}
	return &Bundle{domain: d, generation: generation, roots: sorted, pool: pool, byKey: byKey}, nil
}

// poolFor returns the roots whose key ID is the authority key identifier of one of the chain's certificates. It returns
// nil if no key ID matches, or if several do.
func (b *Bundle) poolFor(chain []*x509.Certificate) *x509.CertPool {
	var found *x509.CertPool
	for _, c := range chain {
		if pool := b.byKey[string(c.AuthorityKeyId)]; pool != nil && pool != found {
			if found != nil {
				return nil
			}
			found = pool
		}
	}
	return found
}

// Domain returns the bundle's trust domain.
func (b *Bundle) Domain() Domain { return b.domain }

// Generation returns the number of this version; a later bundle of the same domain has a higher one.
func (b *Bundle) Generation() uint64 { return b.generation }

// Epoch returns how often the bundle's reader has changed to another bundle key; see WithEpoch.
func (b *Bundle) Epoch() uint64 { return b.epoch }

// WithEpoch returns the bundle with the number of times that its reader has changed to another bundle key. Generations
// are comparable only within an epoch, because the thief of a key may have signed any.
func (b *Bundle) WithEpoch(epoch uint64) *Bundle {
	next := *b
	next.epoch = epoch
	return &next
}

// Roots returns the root certificates in the order of their DER bytes. Callers must not change them.
func (b *Bundle) Roots() []*x509.Certificate { return slices.Clip(b.roots) }

// CRLs returns the CRLs of the domain's issuers; nil where none are known.
func (b *Bundle) CRLs() *CRLs { return b.crls }

// WithCRLs returns the same roots with other CRLs, which NewCRLs has verified against them; nil removes them. They also
// apply to the migration bundles.
func (b *Bundle) WithCRLs(c *CRLs) *Bundle {
	next := *b
	next.crls = c
	next.migrationBundles = collect.Map(b.migrationBundles, func(k *Bundle) *Bundle { return k.WithCRLs(c) })
	return &next
}

// WithMigrationBundles returns the bundle with its migration bundles ("kin"): those of the same authority's other trust domains,
// either the other side of a migration or former domains, which have no roots. Identities are equivalent across them
// (Aliases), but each root is valid only for its own domain. They take the generation and CRLs of b.
func (b *Bundle) WithMigrationBundles(migrationBundles ...*Bundle) (*Bundle, error) {
	next := *b
	next.migrationBundles = nil
	for _, k := range migrationBundles {
		if k.domain == b.domain || next.Of(k.domain) != nil {
			return nil, fmt.Errorf("bundle of %s: trust domain %s occurs twice", b.domain, k.domain)
		}
		for _, r := range k.roots {
			if next.HasRoot(r) {
				return nil, fmt.Errorf("bundle of %s: root %q is also a root of %s; trust domains must not share roots",
					b.domain, r.Subject, k.domain)
			}
		}
		own := *k
		own.migrationBundles = nil
		own.generation = b.generation
		own.crls = b.crls
		next.migrationBundles = append(next.migrationBundles, &own)
	}
	if n := len(next.All()); n > MaxCertificates {
		return nil, fmt.Errorf("bundle of %s has %d roots including its migration bundles; at most %d are allowed",
			b.domain, n, MaxCertificates)
	}
	slices.SortFunc(next.migrationBundles, func(x, y *Bundle) int { return strings.Compare(x.domain.name, y.domain.name) })
	return &next, nil
}

// MigrationBundles returns the migration bundles, sorted by trust domain. Callers must not modify the slice.
func (b *Bundle) MigrationBundles() []*Bundle { return slices.Clip(b.migrationBundles) }

// Of returns b or the migration bundle for a trust domain, or nil.
func (b *Bundle) Of(d Domain) *Bundle {
	if b == nil {
		return nil
	}
	if b.domain == d {
		return b
	}
	return collect.Find(b.migrationBundles, func(k *Bundle) bool { return k.domain == d })
}

// All returns the domain's roots followed by those of its migration bundles, for verifiers with a single pool, such as
// Envoy's plain validation contexts.
func (b *Bundle) All() []*x509.Certificate {
	all := slices.Clone(b.roots)
	for _, k := range b.migrationBundles {
		all = append(all, k.roots...)
	}
	return all
}

// HasRoot reports whether a certificate is a root of the bundle or of a migration bundle.
func (b *Bundle) HasRoot(c *x509.Certificate) bool {
	return slices.ContainsFunc(b.All(), c.Equal)
}

// WithGeneration returns the same roots and CRLs under another number.
func (b *Bundle) WithGeneration(n uint64) *Bundle {
	next := *b
	next.generation = n
	next.migrationBundles = collect.Map(b.migrationBundles, func(k *Bundle) *Bundle { return k.WithGeneration(n) })
	return &next
}

// PEM returns the roots as concatenated PEM blocks.
func (b *Bundle) PEM() []byte { return EncodeCertificates(b.roots...) }

// DER returns the roots' DER bytes, concatenated, as the SPIFFE Workload API has them.
func (b *Bundle) DER() []byte { return ConcatDER(b.roots) }

// SameRoots reports whether both bundles hold the same domains and roots, whatever their generations and CRLs.
func (b *Bundle) SameRoots(o *Bundle) bool {
	return o != nil && b.domain == o.domain &&
		slices.EqualFunc(b.roots, o.roots, func(x, y *x509.Certificate) bool { return x.Equal(y) }) &&
		slices.EqualFunc(b.followed, o.followed, (*x509.Certificate).Equal) &&
		slices.EqualFunc(b.migrationBundles, o.migrationBundles, (*Bundle).SameRoots)
}

// ConcatDER returns the DER bytes of the certificates, one after the other.
func ConcatDER(certs []*x509.Certificate) []byte {
	var out []byte
	for _, c := range certs {
		out = append(out, c.Raw...)
	}
	return out
}
