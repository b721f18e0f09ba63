package document

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

// A certificate in a Secret lasts up to 90 days, which is longer than the issuer of SVIDs should. A further issuer
// under each root therefore signs those certificates, in the state StateSecrets. It is Wanted until its CRL is
// distributed. When it stops signing, it becomes an ordinary retiring issuer, whose CRL lasts as long as any leaf can.

// FormatSecrets is the first format with StateSecrets. Earlier releases would sign no CRL for such an issuer.
const FormatSecrets = 15

// SecretIssuer returns the issuer that signs Secrets under a root, or nil.
func (all Authorities) SecretIssuer(root string) *Authority {
	return all.findIssuer(StateSecrets, func(a *Authority) bool { return !a.Wanted && a.RootID() == root })
}

// NextSecretIssuer returns the issuer that will sign Secrets under a root once its CRL is distributed, or nil.
func (all Authorities) NextSecretIssuer(root string) *Authority {
	return all.findIssuer(StateSecrets, func(a *Authority) bool { return a.Wanted && a.RootID() == root })
}

// PrepareSecretIssuer adds an issuer of Secrets that signs only CRLs so far, and returns it.
func (d *Document) PrepareSecretIssuer(td trust.Domain, s *keys.Sealer, issuer *Made) (*Authority, error) {
	if err := d.add(td, KindIssuer, StateSecrets, issuer.Key, s, issuer.Certificate, issuer.Chain...); err != nil {
		return nil, err
	}
	all := d.State(td).Authorities
	added := &all[len(all)-1]
	added.Wanted = true
	return added, nil
}

// PromoteSecretIssuer lets the result of NextSecretIssuer sign, and retires the issuer that it replaces.
func (s *DomainState) PromoteSecretIssuer(root string, now time.Time) {
	s.StopSecretIssuers(now, func(a *Authority) bool { return !a.Wanted && a.RootID() == root })
	s.Authorities.NextSecretIssuer(root).Wanted = false
}

// StopSecretIssuers retires the issuers of Secrets for which stop returns true. It removes those that have not signed.
func (s *DomainState) StopSecretIssuers(now time.Time, stop func(*Authority) bool) {
	s.Authorities = slices.DeleteFunc(s.Authorities, func(a Authority) bool {
		return a.State == StateSecrets && a.Wanted && stop(&a)
	})
	for a := range s.Authorities.OfKind(KindIssuer) {
		if a.State == StateSecrets && stop(a) {
			a.State = StateRetiring
			a.Retired = new(now.UTC().Truncate(time.Second))
			if cert, err := a.X509(); err == nil && cert.NotAfter.Before(now) { // it must not count as Lapsed
				a.Retired = new(cert.NotAfter.UTC())
			}
		}
	}
}

// stopSecretIssuersUnder retires the issuers of Secrets under a root that is about to be removed. They can then return
// with the root or stay under its cross-certificate, like any retiring issuer. It leaves alone those under a root that
// has not signed, which need no CRL.
func (s *DomainState) stopSecretIssuersUnder(root string) {
	if r := s.Rotation; r == nil || r.ToRoot != root || r.HasSigned() {
		s.StopSecretIssuers(time.Now(), func(a *Authority) bool { return a.RootID() == root })
	}
}

// HasKeyOfRoot reports whether the document or a key store has the key of a root.
func (all Authorities) HasKeyOfRoot(id string) bool {
	root := all.Get(KindRoot, id)
	return root != nil && root.HasKey()
}
