package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file has the operations on the terms of a fleet.

// setCluster takes the flags of `downstream set`.
func (s *sim) setCluster(c *site, flags []string) bool {
	return c.parent != nil && s.run(c.parent, slices.Concat([]string{"downstream", "set", c.Name}, flags)...).stored()
}

// setFleet takes the flags of `downstream defaults`.
func (s *sim) setFleet(flags []string) bool {
	return s.run(s.site("main"), append([]string{"downstream", "defaults"}, flags...)...).stored()
}

// shareServices lists the whole fleet in a CA's mesh.global, so that its clusters learn each other's CA pins.
func (s *sim) shareServices(c *site, _ []string) bool {
	parent := s.site("main")
	if parent == nil || !c.follows(parent) {
		return false
	}
	var entries []string
	for i, name := range slices.Concat([]string{parent.Name}, clusterNames[:s.layout.Clusters]) {
		member := s.site(name)
		if member == nil {
			continue
		}
		if member == parent {
			name = world.Cluster
		}
		entries = append(entries, fmt.Sprintf("{name: %s, podRanges: [10.%d.0.0/16], server: %q}", name, 100+i, member.Server()))
	}
	services := c.Write("mesh.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	c.Config["mesh"] = fmt.Sprintf("{files: [%q], global: {clusters: [%s]}}", services, strings.Join(entries, ", "))
	s.roll(c)
	return true
}

// followsPeers only looks: it reports whether a CA gets the global Services of every other cluster that it lists.
func (s *sim) followsPeers(c *site, _ []string) bool {
	type cluster struct{ Error string }
	var status struct{ GlobalClusters []cluster }
	return s.query(c, &status, "mesh", "status") && len(status.GlobalClusters) > 1 &&
		!slices.ContainsFunc(status.GlobalClusters, func(x cluster) bool { return x.Error != "" })
}

// inherits only looks: it reports whether a cluster's workloads trust the root of the peer's.
func (s *sim) inherits(c *site, _ []string) bool {
	i := slices.IndexFunc(s.workloads, func(w *workload) bool { return w.site.Name == "peer" })
	return i >= 0 && !slices.ContainsFunc(s.workloads, func(w *workload) bool {
		return w.site == c && w.X509().Trusts(s.workloads[i].X509().Chain) != nil
	})
}

// hasRecord only looks: it reports whether a cluster's parent lists it.
func (s *sim) hasRecord(c *site, _ []string) bool {
	if c.parent == nil {
		return false
	}
	has, known := s.listed(c.parent, true, `"`+c.Name+`"`, "downstream", "list")()
	return has && known
}

// forgetInherited lets a restored cluster return to the inherited bundle of its backup, until it hears from its parent.
func (s *sim) forgetInherited(c *site) {
	for _, b := range s.withdrawals {
		for w := range b.accepts {
			if b.imported && c.parent != nil && w.site == c {
				delete(b.accepts, w)
			}
		}
	}
}

// termSteps chooses the steps for a fleet's terms, in a third of the seeds. It has a random stream of its own.
type termSteps struct {
	*rand.Rand
	active bool
}

func newTermSteps(seed uint64) termSteps {
	r := rand.New(rand.NewPCG(seed, 11))
	return termSteps{r, r.IntN(3) == 0}
}

func (x termSteps) next(s *sim) []Step {
	if !x.active || s.layout.Clusters == 0 || x.IntN(8) > 0 {
		return nil
	}
	lifetime := pick(x.Rand, s.layout.IssuerLifetime, s.layout.IssuerLifetime*3/4)
	set := "set-cluster " + pick(x.Rand, clusterNames[:s.layout.Clusters]...) + " --issuer-lifetime=" + lifetime.String()
	line := pick(x.Rand, set, set, "set-fleet --inherit-federation=false", "set-fleet --inherit-federation")
	return []Step{strings.Fields(line)}
}
