package phases

import (
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file computes the needs of a chain: the algorithms and constraints that a verifier must support.

// crossStopTime is how long agents get to replace their SVIDs after a stop of the cross-certificate.
const crossStopTime = time.Minute

// ChainNeeds returns what verifiers must support to accept the leaves of an issuer under a root. Either may be nil.
func ChainNeeds(root, issuer *document.Authority) (needs verifiers.Features) {
	var path []*x509.Certificate
	if issuer != nil {
		if all, err := issuer.Path(); err == nil { // otherwise no server signs with it
			path = all
		}
	}
	if root != nil {
		if c, err := root.X509(); err == nil {
			if i := slices.IndexFunc(path, c.Equal); i >= 0 {
				path = path[:i]
			}
			path = append(path, c)
		}
		if root.SVIDKeyType != "" {
			needs = verifiers.Keys(verifiers.Leaf, root.SVIDKeyType)
		}
	}
	return needs | verifiers.OfChain(path...)
}

// IssuerNeeds is ChainNeeds for an issuer under its own root.
func IssuerNeeds(s *document.DomainState, issuer *document.Authority) verifiers.Features {
	if issuer == nil {
		return 0
	}
	return ChainNeeds(s.Authorities.Get(document.KindRoot, issuer.RootID()), issuer)
}

// Added returns the features that the current rotation introduces, apart from those that every verifier accepts.
func Added(s *document.DomainState) verifiers.Features {
	return addedToPath(s) | addedAfterPath(s, time.Now())
}

// addedAfterPath returns verifiers.CrossCertificate if the successor's SVIDs carry this CA's cross-certificate, or did
// so within crossStopTime.
func addedAfterPath(s *document.DomainState, now time.Time) verifiers.Features {
	c := s.CrossSigning().Next(now)
	if c == nil || s.Rotation.Back {
		return 0
	}
	wasServed := s.Rotation.HasSigned() && c.Changed.After(s.Rotation.Since)
	mayBeInUse := wasServed && now.Sub(c.Changed).Abs() < crossStopTime
	if c.Stopped && !mayBeInUse {
		return 0
	}
	return verifiers.CrossCertificate
}

// addedToPath returns the features of the successor's chain that the predecessor's lacks, apart from those that every
// verifier accepts.
func addedToPath(s *document.DomainState) verifiers.Features {
	r := s.Rotation
	if r == nil || r.Back { // the consumers have worked with the predecessor
		return 0
	}
	to := IssuerNeeds(s, s.Succession().Successor())
	if to == 0 {
		to = ChainNeeds(s.Authorities.Get(document.KindRoot, r.ToRoot), nil)
	}
	if to &^= verifiers.Universal; to == 0 {
		return 0
	}
	return to &^ IssuerNeeds(s, s.Succession().Predecessor())
}
