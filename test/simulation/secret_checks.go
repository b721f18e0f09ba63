package simulation

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file checks the certificates in Secrets. Revoked ones are withdrawals, which the check rejected covers.

// skippedSecret names the exception for a Certificate that the operator has skipped.
const skippedSecret = "skipped Secret"

// distrust is a verifier that rejects a prover, where at least one of them has its files from a Secret.
type distrust struct{ verifier, prover, reason string }

// secretParty is a program that presents a chain, or verifies others, or both.
type secretParty struct {
	name     string
	chain    []*x509.Certificate // nil if it presents none that should be accepted
	verify   func([]*x509.Certificate) error
	workload *workload // nil for a Secret or a caBundle
	site     *site
}

// secretParties returns the programs that read Secrets, the pods and the workloads of the family.
func (s *sim) secretParties() (all []secretParty) {
	usable := func(chain []*x509.Certificate) []*x509.Certificate {
		if !world.Valid(chain[0]) || s.isWithdrawn(serialOf(chain[0])) {
			return nil
		}
		return chain
	}
	for _, c := range s.family() {
		all = append(all, s.podParties(c)...)
		for _, x := range c.certificates() {
			// No gate waits for an expired certificate or a revoked identity.
			if x.Mounted != nil && world.Valid(x.Mounted.Chain[0]) && !s.leftAsRevoked(x.Mounted) {
				name := "Secret " + x.Key() + " of " + c.Name
				all = append(all, secretParty{name, usable(x.Mounted.Chain), x.Mounted.Trusts, nil, c})
			}
		}
	}
	for _, w := range s.workloads {
		if !w.site.gone && w.site.Name != "peer" && !w.captured && w.honest() && s.lacksSVID(w) == nil && !w.Frozen() {
			all = append(all, secretParty{w.String(), usable(w.X509().Chain), w.X509().Accepts, w, w.site})
		}
	}
	return all
}

// leftAsRevoked reports whether a Secret is revoked, and its identity may be.
func (s *sim) leftAsRevoked(x *world.Secret) bool {
	return s.blockedSecrets && s.isWithdrawn(serialOf(x.Chain[0]))
}

// distrusts returns who rejects whom now, and whether the cause is an outage that the manual states.
func (s *sim) distrusts() map[distrust]bool {
	all := map[distrust]bool{}
	parties := s.secretParties()
	for _, verifier := range parties {
		for _, prover := range parties {
			if prover.chain == nil || (verifier.workload != nil && prover.workload != nil) {
				continue
			}
			// A revocation by time or of a fleet may select more than the operator has recorded.
			if err := verifier.verify(prover.chain); err != nil && !errors.Is(err, world.ErrRevoked) {
				all[distrust{verifier.name, prover.name, err.Error()}] = s.excusesParties(verifier, prover, err)
			}
		}
	}
	for _, c := range s.family() {
		for _, x := range c.certificates() {
			bundle := &world.Secret{Roots: x.CABundle}
			if x.Mounted != nil && errors.Is(bundle.Trusts(x.Mounted.Chain), world.ErrUnknownRoot) {
				name := "Secret " + x.Key() + " of " + c.Name
				all[distrust{"its caBundle", name, world.ErrUnknownRoot.Error()}] = false
			}
		}
	}
	return all
}

// excusesParties reports whether an exception applies that would also apply between workloads of the two sites.
func (s *sim) excusesParties(verifier, prover secretParty, err error) bool {
	like := func(p secretParty) *workload {
		if p.workload != nil {
			return p.workload
		}
		return s.workloadOn(p.site.Name + "-pod")
	}
	v := violation{check: accepted, reason: err.Error(), verifier: like(verifier), prover: like(prover)}
	return v.verifier.X509() == nil || v.prover.X509() == nil || s.excuse(v).name != ""
}

// secretsMayBreak reports whether the operator was told that a rotation may leave Secrets behind. A rotation for a
// theft waits for no files, and so not for the kubelet.
func (s *sim) secretsMayBreak() bool {
	theft := func(c *site) bool {
		return slices.ContainsFunc(c.rotation.all(), func(r rotation) bool {
			return r.Reason == "compromised" && (r.Outcome == "" || time.Since(r.PhaseSince) < recoveryLag)
		})
	}
	exceptions := []string{"override", skippedSecret, "deadline", "lost authority"}
	return s.replacing != nil || s.strict || slices.ContainsFunc(s.family(), theft) ||
		slices.ContainsFunc(exceptions, s.inWindow) || slices.ContainsFunc(s.family(), s.mistimedCA)
}

// observeSecrets runs cert-manager and the pods, and checks that Secrets, pods and workloads accept each other. A
// Secret is mended only by a renewal, so a distrust that has begun under an exception may last until the world settles.
func (s *sim) observeSecrets() {
	if !s.layout.Secrets && !s.layout.Restarts {
		return
	}
	for _, c := range s.family() {
		if c.certManager != nil {
			c.certManager.Step()
		}
	}
	s.observePods()
	next := map[distrust]*standing{}
	for d, excused := range s.distrusts() {
		st := s.distrusted[d]
		if st == nil {
			st = &standing{since: time.Now()}
		}
		next[d] = st
		if excused || s.secretsMayBreak() || s.brokenEarlier(d) {
			st.excuse.name = "an exception"
		}
		if st.excuse.name == "" && time.Since(st.since) > time.Second {
			s.fail("secrets: "+d.reason, "%s rejects %s: %s", d.verifier, d.prover, d.reason)
		}
	}
	s.distrusted = next
}

// brokenEarlier reports whether a Secret of a distrust already has another that is excused, as when a skipped one also
// rejects a workload that has just renewed.
func (s *sim) brokenEarlier(d distrust) bool {
	for earlier, st := range s.distrusted {
		for _, name := range []string{earlier.verifier, earlier.prover} {
			if st.excuse.name != "" && strings.HasPrefix(name, "Secret ") && (name == d.verifier || name == d.prover) {
				return true
			}
		}
	}
	return false
}

// checkSecretsAfterRotation fails if a root rotation has just ended by its gates, and a Secret still has the old root.
func (s *sim) checkSecretsAfterRotation(c *site) {
	if c.certManager == nil || c.rotation.Rotation != nil || len(c.rotation.Past) == 0 {
		return
	}
	last := c.rotation.Past[0]
	if last.Kind != "root" || last.Phase != "retire" || len(last.Overrides) > 0 || last.ID == c.secretsChecked {
		return
	}
	c.secretsChecked = last.ID
	if s.disturbed(c) || s.secretsMayBreak() || c.parent != nil { // a cluster keeps the roots that its parent lists
		return
	}
	isOld := func(root *x509.Certificate) bool { return idOf(root) == last.FromRoot }
	for _, x := range c.certificates() {
		if x.Stored != nil && world.Valid(x.Stored.Chain[0]) && !s.leftAsRevoked(x.Stored) &&
			slices.ContainsFunc(x.Stored.Roots, isOld) {
			s.fail("secrets: removed root", "Secret %s of %s has root %.6s after rotation %s", x.Key(), c.Name,
				last.FromRoot, last.ID)
		}
	}
}

// outdatedSecrets describes the Secrets of a site that lack a valid certificate, or do not have exactly its roots.
func (s *sim) outdatedSecrets(c *site) (all []string) {
	if c.certManager == nil {
		return nil
	}
	roots, known := s.roots(c)
	for _, x := range c.certificates() {
		var has []string
		if x.Stored != nil {
			for _, root := range x.Stored.Roots {
				addOnce(&has, idOf(root))
			}
		}
		problem := ""
		switch {
		case x.Stored == nil || !world.Valid(x.Stored.Chain[0]):
			problem = "no valid certificate"
		case x.Forgotten: // the servers renew it only for a rotation or a revocation
		case known && !slices.Equal(slices.Sorted(slices.Values(has)), slices.Sorted(slices.Values(roots.all))):
			problem = fmt.Sprintf("the roots %.6s, and not %.6s", has, roots.all)
		case s.rejectedAsRevoked(c, x.Stored.Chain):
			problem = "a revoked certificate"
		}
		if problem != "" {
			all = append(all, fmt.Sprintf("secrets: %s of %s has %s", x.Key(), c.Name, problem))
			s.say("  %s", all[len(all)-1])
		}
	}
	return all
}

func (s *sim) rejectedAsRevoked(c *site, chain []*x509.Certificate) bool {
	return errors.Is(s.workloadOn(c.Name+"-pod").X509().Accepts(chain), world.ErrRevoked)
}

// unsettledSecrets restores the identities of Secrets, and returns what is still wrong with any Secret.
func (s *sim) unsettledSecrets() (left []string) {
	for _, c := range s.family() {
		for _, id := range s.revokedSecrets(c) {
			s.run(c, "restore", id)
			left = append(left, "secrets: "+id+" was revoked at "+c.Name)
		}
		left = append(left, s.outdatedSecrets(c)...)
	}
	for d := range s.distrusted {
		left = append(left, fmt.Sprintf("secrets: %s rejects %s: %s", d.verifier, d.prover, d.reason))
	}
	return left
}
