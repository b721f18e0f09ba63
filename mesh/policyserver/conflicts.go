package policyserver

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// This file reports where the objects of several clusters meet.

// Conflicts describes the objects on which clusters disagree, and those that restrict another cluster's workloads. Both
// lists are sorted. d may be nil.
func (d *Controller) Conflicts() (conflicts, inherited []string) {
	if d == nil || (!d.views.Inherits() && len(d.views.Unassigned()) == 0) {
		return nil, nil
	}
	differing := d.namesakes.of(d.intake)
	for ref, sources := range differing {
		conflicts = append(conflicts, fmt.Sprintf("%s differs between %s", ref, strings.Join(sources, " and ")))
	}
	for e, n := range d.views.Effects() {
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

// clustersAgree reports whether all clusters have the same objects.
func (d *Controller) clustersAgree() bool {
	n := len(d.views.Clusters())
	if n == 0 {
		return true
	}
	for _, versions := range d.intake.versions() {
		if len(versions) < n {
			return false
		}
	}
	return len(d.namesakes.of(d.intake)) == 0
}

// namesakes caches the objects whose contents differ between clusters.
type namesakes struct {
	mu        sync.Mutex // guards the rest
	version   uint64     // of the intake
	differing map[policy.Ref][]string
}

// of returns, for each object whose contents differ between clusters, the first two sources that disagree. The result
// is read-only.
func (n *namesakes) of(in *Intake) map[policy.Ref][]string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if version := in.Version(); version != n.version {
		n.version = version
		n.differing = map[policy.Ref][]string{}
		for ref, versions := range in.versions() {
			for _, v := range versions[1:] {
				if n.differing[ref] == nil && contentOf(ref, v.raw) != contentOf(ref, versions[0].raw) {
					n.differing[ref] = []string{versions[0].source, v.source}
				}
			}
		}
	}
	return n.differing
}

type sourceVersion struct {
	source string
	raw    []byte
}

// versions returns each cluster's version of each object, sorted by source.
func (in *Intake) versions() map[policy.Ref][]sourceVersion {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := map[policy.Ref][]sourceVersion{}
	for _, source := range slices.Sorted(maps.Keys(in.objects)) {
		for ref, k := range in.objects[source] {
			if source != sourceFiles {
				all[ref] = append(all[ref], sourceVersion{source, k.inEffect.json})
			}
		}
	}
	return all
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

// rollouts returns a function that gives the Rollout of each object of a source. It counts only the agents of the
// clusters that own the source, and caches its results.
func (d *Controller) rollouts(reports []meshsync.PolicyReport) func(source string) map[policy.Ref]*Rollout {
	required := d.intake.required()
	bySource := map[string]map[policy.Ref]*Rollout{}
	return func(source string) map[policy.Ref]*Rollout {
		source = intakeSource(source)
		if bySource[source] == nil {
			bySource[source] = rolloutOf(slices.DeleteFunc(slices.Clone(reports), func(r meshsync.PolicyReport) bool {
				return !d.views.Owns(r.Workload.Cluster, source)
			}), required)
		}
		return bySource[source]
	}
}
