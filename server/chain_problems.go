package server

import (
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/trust/pki"
)

const chainRejected = "signs SVIDs that OpenSSL or Envoy rejects"

// chainProblems checks the active issuer and a prepared one as peers do, and that SVIDs get their lifetime.
func chainProblems(s *replicaState, others *siblings.Set) (all []health.Finding) {
	issuer := s.authority.Signing.InUse()
	if issuer == nil {
		return nil
	}
	chains := [][]*x509.Certificate{issuer.Path()}
	if next := s.authority.Document().Prepared(s.domain); next != nil {
		if chain, err := next.Path(); err == nil {
			chains = append(chains, chain)
		}
	}
	crls := others.CRLs()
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
	if why := s.current.Load().shortening(pki.Lifetime(issuer.Certificate())); why != "" {
		all = append(all, health.Found("issuer.short", health.Warning, "SVIDs", "%s", why))
	}
	return all
}
