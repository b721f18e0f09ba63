package renewal

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Under an external root, the issuer of a fleet's parent is the intermediate that signs the issuers of the clusters.
// This file has the effects of that on the renewal schedules of the parent and of the clusters.

// maxEarly is the number of unexpired issuers from which a cluster no longer renews early. Its parent accepts the CRLs
// of twice as many issuers.
const maxEarly = 8

// Intermediate returns the parent's last response, and whether that request was for an intermediate. If ask is set, it
// first sends such a request, for a key that is discarded. After an error, it returns the previous response.
func (r *Renewer) Intermediate(
	ctx context.Context, td trust.Domain, ask bool,
) (chain []*x509.Certificate, requested bool, err error) {
	if ask {
		err = r.probe(ctx, td, true)
	}
	offer := r.Offer()
	return offer.Chain, offer.intermediate, err
}

// unfit reports whether clusters need an intermediate, and the newest issuer under a root cannot sign their issuers.
func (r *Renewer) unfit(root authority.ExternalRoot, now time.Time) bool {
	return root.Issuer != nil && r.state().Hierarchy().NeedsIntermediate(now) &&
		r.config.Authority.Document().CheckIntermediate(r.config.Domain, root.Issuer) != nil
}

// followed returns the entry for a root in the state of the parent that this CA follows. It is zero if there is none.
func (r *Renewer) followed(root authority.ExternalRoot) document.ParentRoot {
	if p := r.state().Parent; p != nil {
		if listed := p.Root(pki.ID(root.Certificate)); listed != nil {
			return *listed
		}
	}
	return document.ParentRoot{}
}

// dueInFleet returns when to ask for an issuer under a root, in the cases where intermediates override the usual
// schedule. Otherwise decides is false.
func (r *Renewer) dueInFleet(root authority.ExternalRoot, now time.Time) (_ time.Time, decides bool) {
	above := r.followed(root)
	newest := root.Issuer
	switch {
	case r.mustReplace(root, now):
		return now, true
	case newest == nil: // the parent's rotation may wait days for its intermediate, which is no failure here
		return now.Add(ca.DefaultIssuerTTL), root.Successor && above.Signer == document.NoSigner
	}
	cert, err := newest.X509()
	if err != nil || above.Signer == "" || newest.Postdated(now) || above.SignerExpiry.After(cert.NotAfter) {
		return now, false
	}
	// The issuer expires with the parent's intermediate, so a renewal gains nothing until the parent has a new one.
	// Only a late renewal is tried, so that its failure is reported.
	return newest.Created.Add(time.Duration(float64(cert.NotAfter.Sub(newest.Created)) * unusedPart)), true
}

// mustReplace reports whether the newest issuer under a root is replaced at once, even by one that expires sooner.
func (r *Renewer) mustReplace(root authority.ExternalRoot, now time.Time) bool {
	return r.unfit(root, now) || r.underOldIntermediate(root, now)
}

// underOldIntermediate reports whether a cluster's parent has a new intermediate that outlasts the cluster's issuer.
func (r *Renewer) underOldIntermediate(root authority.ExternalRoot, now time.Time) bool {
	above := r.followed(root)
	if root.Issuer == nil || above.Signer == "" {
		return false
	}
	cert, err := root.Issuer.X509()
	if err != nil || hex.EncodeToString(cert.AuthorityKeyId) == above.Signer || !above.SignerExpiry.After(cert.NotAfter) {
		return false
	}
	isValid := func(x document.Authority) bool { return x.Kind == document.KindIssuer && !x.Expired(now) }
	return collect.Count(r.state().Authorities, isValid) < maxEarly
}

// Name returns Config.Name.
func (r *Renewer) Name() string { return r.config.Name }
