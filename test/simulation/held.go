package simulation

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// This file checks revocations under an external root while the config does not say who else issues under it.

// heldBack is how `revoke` says that proxies do not get its CRL.
const heldBack = "CRL is held back"

// top returns the site that decides for a site's fleet.
func (c *site) top() *site { return cmp.Or(c.parent, c) }

// mayHold reports whether the servers that decide for a site may run without `siblings`.
func (c *site) mayHold() bool {
	c = c.top()
	return slices.ContainsFunc(c.Replicas, func(r *world.Replica) bool {
		return !strings.Contains(c.configs[r.Name], "\nsiblings:")
	})
}

func (w *workload) hasCRLs() bool { return w.X509() != nil && len(w.X509().CRLs) > 0 }

// mustHold reports whether a site's next revocation must not reach the proxies, because they would then reject the
// workloads of an unknown CA: its roots are external, no workload has CRLs, and none is about to get any.
func (s *sim) mustHold(c *site) bool {
	if c.gone {
		return false
	}
	c = c.top()
	if _, declared := c.Config["siblings"]; declared || c.Name == "peer" || c.unheld {
		return false
	}
	for _, w := range s.workloads {
		if w.site.follows(c) && !w.site.gone && (w.X509() == nil || w.hasCRLs() || !s.isCalm(w.site)) {
			return false
		}
	}
	roots, known := s.roots(c)
	generated := func(id string) bool {
		return !slices.ContainsFunc(s.external, func(root *pkitest.CA) bool { return idOf(root.Cert) == id })
	}
	return known && !slices.ContainsFunc(roots.all, generated) && s.refresh(c) && c.rotation.Rotation == nil
}

// checkHeldBack checks a stored revocation. due says that it has revoked a valid certificate, and had to be held back.
func (s *sim) checkHeldBack(c *site, r reply, due bool) {
	held := strings.Contains(r.err, heldBack)
	if !held {
		s.site("main").unheld = true
	}
	switch {
	case held && !c.mayHold() && (c.parent == nil || s.isCalm(c)) && !strings.Contains(r.err, "ca-crl.pem"):
		s.fail("held: needless", "%s holds back a CRL: %s", c.Name, r.err)
	case !due:
	case r.code != exitIncomplete:
		s.fail("held: unreported", "`revoke` at %s exited with %d, but other CAs may share its root", c.Name, r.code)
	default:
		s.sleep(deliveryLag)
		fleet := slices.Concat(s.workloadsOf(c), s.workloadsOf(c.top()))
		if i := slices.IndexFunc(fleet, (*workload).hasCRLs); i >= 0 {
			s.fail("held: delivered", "%s has CRLs, and rejects every other CA under its root", fleet[i])
		} else if held && !s.reportsHold(c) && s.acceptsWithdrawn(c) {
			s.fail("held: unreported", "the status of %s has no critical finding crl.held", c.Name)
		}
	}
}

func (s *sim) reportsHold(c *site) bool {
	return slices.ContainsFunc(s.status(c).Findings, func(f finding) bool {
		return f.ID == "crl.held" && f.Severity == "critical"
	})
}

// acceptsWithdrawn reports whether a workload of a site accepts a revoked certificate.
func (s *sim) acceptsWithdrawn(c *site) bool {
	for v := range s.standing {
		if v.verifier.site == c && v.withdrawal != nil && v.withdrawal.chain != nil {
			return true
		}
	}
	return false
}

// declareSiblings sets `siblings: []`. A reload must then release the CRL that was held back.
func (s *sim) declareSiblings(c *site, _ []string) bool {
	if _, declared := c.Config["siblings"]; declared || c.parent != nil || s.isStranded(c) {
		return false
	}
	needsRestart := s.needsRestart(c)
	due := !needsRestart && s.isCalm(c) && s.reportsHold(c)
	c.Config["siblings"] = "[]"
	if needsRestart {
		s.roll(c)
		return true
	}
	s.reloadServers(c)
	if !due {
		return true
	}
	lacksCRLs := func(w *workload) bool { return w.honest() && s.lacksSVID(w) == nil && !w.hasCRLs() }
	s.sleep(deliveryLag)
	if slices.ContainsFunc(s.workloadsOf(c), lacksCRLs) && s.acceptsWithdrawn(c) {
		s.fail("held: not released", "workloads of %s lack its CRLs %s after the reload", c.Name, deliveryLag)
	}
	if s.reportsHold(c) {
		s.fail("held: not released", "the status of %s still reports crl.held after the reload", c.Name)
	}
	return true
}
