package policyserver

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/percluster"
)

// Clusters reports where the objects of several clusters meet.
type Clusters struct {
	attachers *percluster.Attachers
	intake    *Intake

	mu        sync.Mutex // guards the cache of differingObjects, which follows
	version   uint64     // of the intake
	differing map[policy.Ref][]string
}

// Conflicts describes the objects on which clusters disagree, and those that restrict another cluster's workloads. Both
// lists are sorted.
func (c *Clusters) Conflicts() (conflicts, inherited []string) {
	if !c.attachers.Inherits() && len(c.attachers.Unassigned()) == 0 {
		return nil, nil
	}
	differing := c.differingObjects()
	for ref, sources := range differing {
		conflicts = append(conflicts, fmt.Sprintf("%s differs between %s", ref, strings.Join(sources, " and ")))
	}
	for e, n := range c.attachers.Effects() {
		workloads := fmt.Sprintf("%s of cluster %s", text.Count(n, "workload"), e.Cluster)
		if e.Inherited {
			inherited = append(inherited, fmt.Sprintf("%s restricts %s", e.Ref, workloads))
		} else if differing[e.Ref] == nil {
			conflicts = append(conflicts, fmt.Sprintf("what another cluster declares with %s is ignored for %s",
				e.Ref, workloads))
		}
	}
	slices.Sort(conflicts)
	slices.Sort(inherited)
	return conflicts, inherited
}

// agree reports whether all clusters have the same objects.
func (c *Clusters) agree() bool {
	n := len(c.attachers.Clusters())
	if n == 0 {
		return true
	}
	for _, versions := range c.intake.versions() {
		if len(versions) < n {
			return false
		}
	}
	return len(c.differingObjects()) == 0
}

// differingObjects returns, for each object whose contents differ between clusters, the first two sources that
// disagree. The result is read-only.
func (c *Clusters) differingObjects() map[policy.Ref][]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if version := c.intake.Version(); version != c.version {
		c.version = version
		c.differing = map[policy.Ref][]string{}
		for ref, versions := range c.intake.versions() {
			for _, v := range versions[1:] {
				if c.differing[ref] == nil && contentOf(ref, v.raw) != contentOf(ref, versions[0].raw) {
					c.differing[ref] = []string{versions[0].source, v.source}
				}
			}
		}
	}
	return c.differing
}

// contentOf returns the parts of an object that decide its effect, in a canonical form.
func contentOf(ref policy.Ref, data []byte) string {
	var o struct {
		Metadata struct{ Annotations map[string]string }
		Spec     any
	}
	if ref.Kind == linkerd.KindNamespace || json.Unmarshal(data, &o) != nil {
		return string(data)
	}
	spec, _ := json.Marshal(o.Spec) // it was decoded from JSON
	return cmp.Or(o.Metadata.Annotations["istio.io/dry-run"], "false") + string(spec)
}
