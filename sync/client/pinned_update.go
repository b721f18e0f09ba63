package client

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// An update carries its issuers' CRLs in one of two ways. Normally they are for proxies and files alike. If the update
// has none for proxies, it may have CRLs only for files. Shorter CRLs for volumes, and the CRLs of roots, are added to
// either.

// Update verifies an update, by itself and against the last one, which may be nil. It returns the bundle with its CRLs.
func (a *PinnedTrust) Update(u *chanceryv1.SyncUpdate, last *trust.Bundle, now time.Time) (*trust.Bundle, error) {
	bundle, err := a.Take(u.GetBundle(), u.GetSignedBundle())
	if err != nil {
		return nil, err
	}
	if last != nil && last.Epoch() != bundle.Epoch() { // its CRL numbers may be a thief's
		last = nil
	}
	crls, err := issuerCRLs(u, bundle, last, now)
	if err != nil {
		return nil, err
	}
	forProxies := crls != nil
	if !forProxies {
		if crls, err = fileCRLs(u, bundle, last, now); err != nil {
			return nil, fmt.Errorf("CRLs for files: %w", err)
		}
	}
	if crls, err = withShorterCRLs(crls, u, bundle, now); err != nil {
		return nil, err
	}
	var before *trust.CRLs
	if last != nil {
		before = last.FileCRLs()
	}
	if crls, err = crls.WithRootCRLs(bundle, u.GetRootCrls(), before, now); err != nil {
		return nil, err
	}
	if bundle = bundle.WithFileCRLs(crls); !forProxies {
		crls = nil
	}
	return bundle.WithCRLs(crls), nil
}

// fileCRLs verifies the CRLs that an update has only for files. Where one is older than the last, the last is kept, so
// that it does not hold up new roots. But within a generation, the update must not take the proxies' CRLs away: a
// replica that has missed the first revocation sends such an update.
func fileCRLs(u *chanceryv1.SyncUpdate, bundle, last *trust.Bundle, now time.Time) (*trust.CRLs, error) {
	if last != nil && bundle.SameRoots(last) && last.FileCRLs().Are(u.GetFileCrls()) {
		return last.FileCRLs(), nil
	}
	issuers, err := issuersOf(u)
	if err != nil {
		return nil, err
	}
	crls, err := trust.NextCRLs(bundle, last, u.GetFileCrls(), issuers, now)
	if err != nil || last == nil {
		return crls, err
	}
	if err := crls.Follows(last.CRLs()); err != nil && bundle.Generation() == last.Generation() {
		return nil, err
	}
	return crls.NoOlderThan(last.FileCRLs(), now), nil
}

// withShorterCRLs verifies the CRLs that an update has for volumes.
func withShorterCRLs(crls *trust.CRLs, u *chanceryv1.SyncUpdate, b *trust.Bundle, now time.Time) (*trust.CRLs, error) {
	if len(u.GetShorterCrls()) == 0 {
		return crls, nil
	}
	issuers, err := issuersOf(u)
	for i, shorter := range u.GetShorterCrls() {
		if err == nil {
			crls, err = crls.WithShorter(b, i+1, shorter.GetCrls(), issuers, now)
		}
	}
	return crls, err
}

// issuersOf parses the issuer certificates that verify an update's CRLs.
func issuersOf(u *chanceryv1.SyncUpdate) (issuers []*x509.Certificate, _ error) {
	if n := len(u.GetIssuers()); n > trust.MaxIssuerCRLs {
		return nil, fmt.Errorf("%d issuer certificates; the limit is %d", n, trust.MaxIssuerCRLs)
	}
	for i, der := range u.GetIssuers() {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("reading issuer %d: %w", i, err)
		}
		issuers = append(issuers, cert)
	}
	return issuers, nil
}

// issuerCRLs verifies the CRLs of an update's issuers.
func issuerCRLs(u *chanceryv1.SyncUpdate, bundle, last *trust.Bundle, now time.Time) (*trust.CRLs, error) {
	if last != nil && bundle.SameRoots(last) && last.CRLs().Are(u.GetCrls()) && last.CRLs().FullAre(u.GetFullCrls()) {
		return last.CRLs(), nil // the common case: nothing to parse
	}
	issuers, err := issuersOf(u)
	if err != nil {
		return nil, err
	}
	crls, err := trust.NextCRLs(bundle, last, u.GetCrls(), issuers, now)
	if err == nil {
		crls, err = crls.WithFull(bundle, u.GetFullCrls(), issuers, now)
	}
	if err != nil {
		return nil, err
	}
	if last != nil {
		if err := crls.Follows(last.CRLs()); err != nil {
			if !restoredSince(bundle, crls, last.CRLs()) {
				return nil, err
			}
			crls = crls.NoOlderThan(last.CRLs(), now)
		}
		if bundle.SameRoots(last) && crls.Says(last.CRLs()) {
			// equivalent CRLs from another server; spare the consumers an update
			crls = last.CRLs()
		}
	}
	return crls, nil
}

// restoredSince reports whether a restore of the CA from a backup explains why some of crls have lower numbers than the
// current ones. It does if each current CRL that would be replaced by a lower number was signed before the restore. The
// CA has then lost that CRL's issuer, and can only pass on an older copy from its parent or a sibling. Waiting for a
// newer one would hold back the roots for as long as that issuer is valid.
func restoredSince(b *trust.Bundle, crls, current *trust.CRLs) bool {
	// The number of restores is in the bits above the lowest 32 of a CRL number, and above the lowest 16 of a bundle
	// generation.
	const epochBits = 32
	numbers := map[string]uint64{}
	epoch := b.Generation() >> (epochBits / 2)
	for _, der := range crls.DER() {
		if l := pki.ParseCRL(der); pki.CRLNumber(l) > 0 {
			numbers[string(l.AuthorityKeyId)] = pki.CRLNumber(l)
		}
	}
	return !slices.ContainsFunc(current.DER(), func(der []byte) bool {
		l := pki.ParseCRL(der)
		number := pki.CRLNumber(l)
		offered, ok := numbers[string(l.AuthorityKeyId)]
		goesBack := ok && offered < number
		signedSinceRestore := number>>epochBits >= epoch
		return number == 0 || (goesBack && signedSinceRestore)
	})
}

// Introduce pins the key of a signed bundle that includes the configured trust domain, if the sender verifies against
// that bundle.
func (a *PinnedTrust) Introduce(signed *chanceryv1.SignedBundle, verify func(*trust.Bundle) error) error {
	bundle, _, err := a.read(signedOf(signed))
	if err != nil {
		return err
	}
	if err := verify(bundle); err != nil {
		return fmt.Errorf("verifying against the update's own bundle: %w", err)
	}
	_, err = a.Take(nil, signed)
	return err
}
