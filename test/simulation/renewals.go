package simulation

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// This file has the sources that renew by themselves, as cert-manager's do, and the return to a barred root.

// renewable are the kinds of source that tell the servers about their root.
var renewable = []string{"files", "root-in-files", "parent", "parent-files"}

// renewSource renews a site's root: with the same key and identifier ("same"), with another identifier ("twin"), or
// with a new key ("rekey"). No command runs.
func (s *sim) renewSource(c *site, args []string) bool {
	old := c.Source
	roots, ok := s.roots(c)
	inUse := ok && old.Root != nil && roots.active == idOf(old.Root.Cert) && len(roots.all) == 1
	if !inUse || !slices.Contains(renewable, old.Kind) || s.layout.Sibling || s.isWithdrawn(roots.active) {
		return false
	}
	option := map[string]func(*pkitest.Spec){
		"twin": pkitest.Twin(old.Root), "rekey": func(*pkitest.Spec) {},
		"same": func(spec *pkitest.Spec) {
			pkitest.Renews(old.Root)(spec)
			spec.SubjectKeyId = old.Root.Cert.SubjectKeyId
		},
	}[args[0]]
	next := old.Renewed(pkitest.New(s.T, "root", nil, option))
	id := idOf(next.Root.Cert)
	if id != roots.active && c.sources[id] != nil { // the twin of a twin
		return false
	}
	next.FollowRoots = next.FollowRoots || args[0] == "rekey"
	c.sources[id] = next
	s.external = append(s.external, next.Root)
	if id == roots.active {
		old = nil
	}
	s.useSources(c, next, old) // a restart makes the servers ask a parent, days before the next renewal would
	s.wait(10 * time.Second)
	return true
}

// readmitRoot readmits the root of a site's last compromise, and rotates back to it.
func (s *sim) readmitRoot(c *site, _ []string) bool {
	if !s.refresh(c) {
		return false
	}
	i := slices.IndexFunc(c.rotation.Past, func(r rotation) bool { return r.Reason == "compromised" })
	if i < 0 {
		return false
	}
	id := c.rotation.Past[i].FromRoot
	if !s.run(c, "rotate", "readmit", id, "--confirm", "--because", "a test").stored() {
		return false
	}
	source := c.sources[id]
	at := slices.IndexFunc(s.withdrawals, func(b *withdrawal) bool { return b.id == id })
	if source == nil || !source.Parented() || at < 0 || time.Since(s.withdrawals[at].since) < source.Lifetime/2 {
		s.fail("rejected: readmitted", "%s has readmitted root %.8s, whose stolen issuer may be valid", c.Name, id)
		return true
	}
	s.withdrawals = slices.Delete(s.withdrawals, at, at+1)
	s.useSources(c, source, c.Source)
	_, r := s.startRotation(c, "rotate", "start", "--root", "--new-root", source.RootFile())
	return r.stored()
}

// underSource reports whether every workload of a site trusts only the current root certificate of its source.
func (s *sim) underSource(c *site, _ []string) bool {
	return !slices.ContainsFunc(s.workloads, func(w *workload) bool {
		roots := w.X509().OwnRoots()
		return w.site == c && (len(roots) != 1 || !roots[0].Equal(c.Source.Root.Cert))
	})
}

// renewals chooses those steps in a third of the seeds, from a random stream of its own.
type renewals struct {
	*rand.Rand
	active bool
}

func newRenewals(seed uint64) renewals {
	r := rand.New(rand.NewPCG(seed, 3))
	return renewals{r, r.IntN(3) == 0}
}

func (x renewals) next(s *sim) []Step {
	wrongClock := slices.ContainsFunc(s.faults, func(f *fault) bool { return f.host != nil && f.host.Clock.Offset() != 0 })
	if !x.active || wrongClock || x.IntN(4) > 0 {
		return nil
	} else if x.IntN(6) == 0 {
		return []Step{{"readmit", "main"}}
	}
	return []Step{{"renew-source", "main", pick(x.Rand, "same", "twin", "twin", "rekey")}}
}
