package simulation

import (
	"crypto/x509"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// crossStatus is a site's cross-certificate, from `rotate status`.
type crossStatus struct {
	Root    string
	Stopped bool
}

// serveCross takes stop or resume.
func (s *sim) serveCross(c *site, args []string) bool {
	done := func(now rotationStatus) bool {
		return now.CrossCertificate != nil && now.CrossCertificate.Stopped == (args[0] == "stop")
	}
	if !s.refresh(c) || done(c.rotation) {
		return false
	}
	if args[0] == "resume" {
		s.chooseCross(c)
		defer func() { // the rotation may have generated its root meanwhile
			s.refresh(c)
			s.chooseCross(c)
		}()
	}
	return s.change(c, func() (bool, bool) {
		// A rotation may change the root meanwhile, and with it the cross-certificate.
		known := c.rotation.Rotation == nil && s.refresh(c) && c.rotation.Rotation == nil
		return done(c.rotation), known
	}, "rotate", "cross-certificate", args[0]).stored()
}

// chooseCross records the roots whose cross-certificates a resume may serve.
func (s *sim) chooseCross(c *site) {
	if cross := c.rotation.CrossCertificate; cross != nil {
		s.crossChosen = append(s.crossChosen, cross.Root)
	}
	if r := c.rotation.Rotation; r != nil {
		s.crossChosen = append(s.crossChosen, r.ToRoot)
	}
}

// checkAsSent fails if a workload can trust a chain only by searching for a shorter path, unless the operator has asked
// for that chain.
func (s *sim) checkAsSent(prover *workload, chain []*x509.Certificate) {
	if slices.Contains(s.crossChosen, idOf(chain[len(chain)-1])) {
		return
	}
	for _, verifier := range s.workloads {
		if v := verifier.X509(); v.Trusts(chain) == nil && !v.ValidatesAsSent(chain) {
			s.fail("accepted: as sent", "the chain of %s does not end at a root that %s has", prover, verifier)
		}
	}
}

// crossCertificates returns the certificates of generated roots in a chain.
func crossCertificates(chain []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(chain[1:]), func(c *x509.Certificate) bool {
		return !strings.HasPrefix(c.Subject.CommonName, "chancery root ")
	})
}

// observeCross checks the chains of SVIDs, and collects their cross-certificates, as a thief would.
func (s *sim) observeCross() {
	for _, w := range s.workloads {
		v := w.X509()
		if v == nil {
			continue
		}
		s.checkAsSent(w, v.Chain)
		all := crossCertificates(v.Chain)
		if len(all) > 1 {
			s.fail("accepted: cross-certificates", "the SVID of %s carries %d, which GnuTLS refuses", w, len(all))
		}
		for _, c := range all {
			if s.crossSigner == nil {
				s.crossSigner = map[string]string{}
			}
			s.crossSigner[idOf(c)] = hex.EncodeToString(c.AuthorityKeyId)
		}
	}
}

// withdrawRoot withdraws a stolen root, and the roots under which its thief can sign through cross-certificates.
func (s *sim) withdrawRoot(c *site, id string) {
	for ; id != ""; id = s.crossSigner[id] {
		s.recordWithdrawal(withdrawal{what: "root", id: id, site: c})
	}
}

// onlyThroughCross reports whether a workload trusts a chain whose own root it lacks, as it does after a rollback.
func onlyThroughCross(v *world.X509View, chain []*x509.Certificate) bool {
	cross := crossCertificates(chain)
	return len(cross) == 1 && v.Trusts(chain) == nil && idOf(v.RootOf(chain)) != idOf(cross[0])
}
