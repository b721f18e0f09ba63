package control

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
)

// The files egress*.go derive the destinations that ServiceEntries open outside the mesh: one for each port of each
// host and address. An entry is such a ServiceEntry, and to open a host means to let clients connect to it. A finding
// says that an entry does not get what it asks for, and a note only explains what it does.

// egressDeriver keeps the egressPlan of one cluster up to date.
type egressDeriver struct {
	objects *clusterObjects
	plan    atomic.Pointer[egressPlan] // nil before the first pass
}

// egressInput is what an egressPlan depends on, besides the Services and pods of its cluster.
type egressInput struct {
	list     func(*registry.Kind) []*registry.Object // returns the entries, Sidecars and Services
	rules    *destinationrule.Index
	closedBy string     // see Settings.closedBy
	kuma     *kuma.Mesh // nil unless Kuma's objects are read
}

// derive adds the entries' destinations to an update, if the changes may affect them.
func (d *egressDeriver) derive(in egressInput, changes registry.Changes, all bool, next update) {
	before := d.plan.Load()
	if before != nil {
		if !all && !before.affected(d.objects, in, changes) {
			return
		}
		for _, name := range before.published {
			next[name] = nil
		}
	}
	derived := update{}
	x := planEgress(d.objects, in, derived)
	x.published = slices.Collect(maps.Keys(derived))
	maps.Copy(next, derived)
	d.plan.Store(x)
}

// planEgress adds the destinations of the listed objects to next.
func planEgress(objects *clusterObjects, in egressInput, next update) *egressPlan {
	b := egressBuilder{objects: objects, ruleIndex: in.rules, next: next, byHost: map[string][]entryHost{}}
	b.egressPlan = &egressPlan{
		egressRule: newEgressRule(objects, in.closedBy),

		opened: map[opening]*mesh.Destination{}, rules: map[registry.Key]bool{}, kuma: in.kuma,
		addresses: map[netip.Addr]bool{}, services: map[registry.Name]bool{}, takers: map[opening]*mesh.Destination{},
		refused: map[opening]*mesh.Destination{}, externalNames: map[registry.Name]*registry.Service{},
	}
	b.budget.Limit = quota.Cost{Count: maxOutsideEndpoints, Bytes: maxOutsideRuleBytes}
	if in.kuma != nil {
		b.kumaHosts = in.kuma.Hosts()
	}
	b.demands = in.rules.Demands(func(registry.Name) bool { return false })
	b.addSidecars(in.list(registry.Sidecars))
	all := in.list(registry.ServiceEntries)
	entries := collect.Filter(all, func(o *registry.Object) bool { return outsideOf(o) != nil })
	root := objects.settings.config.RootNamespace
	slices.SortStableFunc(entries, func(x, y *registry.Object) int {
		return cmp.Or(entryRank(x, root)-entryRank(y, root), x.Created.Compare(y.Created))
	})
	for _, o := range entries {
		b.addEntry(o)
	}
	b.narrowWildcards()
	b.openExternalNames(in.list(registry.Services))
	b.reportKumaHosts()
	if in.closedBy == "" || b.allowsAny {
		b.refusePlaintext(all)
	}
	return b.egressPlan
}

// outsideOf returns what a ServiceEntry asks to open outside the mesh, or nil.
func outsideOf(o *registry.Object) *registry.Outside { return o.Value.(*registry.Entry).Outside }

// entryRank puts the root namespace's entries first, so that no other namespace can displace them.
func entryRank(o *registry.Object, root string) int {
	switch {
	case o.Namespace != root:
		return 2
	case outsideOf(o).ExportTo != nil:
		return 1
	}
	return 0
}
