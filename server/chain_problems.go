package server

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

const chainRejected = "signs SVIDs that OpenSSL or Envoy rejects"

// chainProblems checks the active issuer and a prepared one as peers do, and that SVIDs get their lifetime.
func (s *Server) chainProblems() (all []health.Finding) {
	issuer := s.authority.Signing.InUse()
	if issuer == nil {
		return nil
	}
	chains := [][]*x509.Certificate{issuer.Path()}
	if next := s.authority.Document().Prepared(s.settings.domain); next != nil {
		if chain, err := next.Path(); err == nil {
			chains = append(chains, chain)
		}
	}
	crls := s.distributor.Siblings().Set().CRLs()
	for i, chain := range chains {
		err := pki.Rejection(chain, issuer.Bundle().All(), crls, time.Now())
		if err == nil {
			continue
		}
		what := chainRejected
		if i > 0 {
			what = "is prepared, and then " + what
		}
		all = append(all, health.List("chain.rejected", health.Critical, "issuer "+pki.ID(chain[0]), what,
			err.Error())...)
	}
	if why := s.current().shortening(pki.Lifetime(issuer.Certificate())); why != "" {
		all = append(all, health.Found("issuer.short", health.Warning, "SVIDs", "%s", why))
	}
	return all
}

// shortening says how an issuer with the given lifetime shortens the longest SVID lifetime that the config sets, or
// returns "". A default lifetime is not checked, because the admin has not asked for it.
func (s *Settings) shortening(issuer time.Duration) string {
	switch {
	case s.Profile.MaxTTL != "":
		return pki.Shortening(s.profile.MaxTTL(), issuer)
	case s.Profile.DefaultTTL != "":
		return pki.Shortening(s.profile.Lifetime(0), issuer)
	}
	return ""
}

// Rejection returns why OpenSSL or Envoy would reject the SVIDs under a chain, or nil. It uses the CRLs in the files
// that the config names.
func (s *Settings) Rejection(chain, roots []*x509.Certificate, now time.Time) error {
	paths := []string{s.crlFile()}
	for _, c := range s.Siblings {
		paths = append(paths, c.Files...)
	}
	return pki.Rejection(chain, roots, siblings.CRLsIn(paths), now)
}

// shortFiles is the time left below which a new CA warns about its plugged-in files. The status cannot, because it does
// not know whether something renews them.
const shortFiles = 7 * 24 * time.Hour

// issuerWarnings returns what chainProblems will report about a new CA's issuer, and whether its files expire soon.
func (s *Settings) issuerWarnings(doc *document.Document) (all []string) {
	active, err := doc.Active(s.domain, document.KindIssuer)
	if err != nil {
		return nil
	}
	chain, chainErr := active.Path()
	bundle, bundleErr := doc.Bundle(s.domain)
	if chainErr != nil || bundleErr != nil {
		return nil
	}
	if err := s.Rejection(chain, bundle.All(), time.Now()); err != nil {
		all = append(all, "the issuer "+chainRejected+": "+err.Error())
	}
	if why := s.shortening(pki.Lifetime(chain[0])); why != "" {
		all = append(all, "SVIDs "+why)
	}
	first := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	if p := s.Issuer.plugged(); p != nil && time.Until(first.NotAfter) < shortFiles {
		all = append(all, fmt.Sprintf("certificate %q expires at %s, and every SVID with it; make sure that the files "+
			"in %s are renewed, which a copy of cert-manager's Secret is not",
			first.Subject, text.Time(first.NotAfter), p.Dir))
	}
	return all
}
