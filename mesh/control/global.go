package control

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/mesh/global"
)

// maxGlobalServices limits the Services with remote endpoints that a status lists.
const maxGlobalServices = 1000

// globalGroup connects the sources of all clusters in mesh.global with the exchanges of this CA's own clusters.
type globalGroup struct {
	group     global.Group      // empty without mesh.global
	exchanges []*globalExchange // of this CA's clusters that have opted in
	naming    *namingserver.Controller
	file      string // Env.GlobalFile
	logger    *slog.Logger
	unsaved   atomic.Bool // the exports have changed since they were saved
}

// openGlobal creates a source for each cluster of mesh.global, gives an exchange to each publisher whose cluster is
// among them, and restores the saved exports.
func openGlobal(s *Settings, env Env, ps *Publishers) *globalGroup {
	g := &globalGroup{naming: env.Naming, file: env.GlobalFile, logger: env.Logger}
	g.group = global.NewGroup(s.global, g.exportsChanged)
	for _, p := range ps.serving() {
		own := g.group.Get(s.globalNames[p.objects.cluster])
		if own == nil {
			continue
		}
		p.global = &globalExchange{
			own: own, others: slices.DeleteFunc(slices.Clone(g.group), func(s *global.Source) bool { return s == own }),
			scopes: s.serviceScopes(), objects: p.objects, services: p.services, table: p.table, watch: p.watch,
			naming: env.Naming, startup: ps.startup,
		}
		g.exchanges = append(g.exchanges, p.global)
	}
	if len(g.group) > 0 && g.file != "" {
		g.group.Restore(global.File(g.file, g.logger))
	}
	return g
}

// exportsChanged makes the other clusters derive some Services again.
func (g *globalGroup) exportsChanged(from *global.Source, services []string) {
	g.unsaved.Store(true)
	for _, x := range g.exchanges {
		if x.own != from {
			x.touch(services)
		}
	}
}

// save keeps the file of exports current until ctx is canceled.
func (g *globalGroup) save(ctx context.Context) error {
	changed := func() bool { return g.unsaved.Swap(false) }
	return global.File(g.file, g.logger).Keep(ctx, task.Loop{Every: saveInterval, Delayed: true}, changed, g.group.Save)
}

// followDomains derives the remote identities again when a migration adds or removes a trust domain.
func (g *globalGroup) followDomains(ctx context.Context) error {
	domains := g.naming.Domains()
	return task.Loop{Every: time.Second, Delayed: true}.Run(ctx, task.Do(func() {
		if current := g.naming.Domains(); !slices.Equal(current, domains) {
			domains = current
			for _, s := range g.group {
				g.exportsChanged(s, slices.Collect(maps.Keys(s.All())))
			}
		}
	}))
}

// problems describes the pod networks that overlap, the peers that have been unreachable for at least minAge, and the
// exports that are not accepted in full.
func (g *globalGroup) problems(minAge time.Duration) (overlaps, unreachable, ignored []string) {
	overlaps = g.group.Overlaps()
	for _, x := range g.exchanges {
		overlaps = append(overlaps, x.strayAddresses()...)
	}
	for _, s := range g.group {
		ignored = append(ignored, s.Ignored()...)
	}
	return overlaps, g.unreachablePeers(minAge), ignored
}

// unreachablePeers describes the clusters of other CAs that have been unreachable for at least minAge.
func (g *globalGroup) unreachablePeers(minAge time.Duration) (all []string) {
	for _, s := range g.group {
		if err := s.Lost(minAge); err != nil {
			all = append(all, fmt.Sprintf("cannot follow cluster %s at %s: %v", s.Name, s.Server, err))
		}
	}
	return all
}

// addToStatus adds the clusters, their problems and the remote endpoints to a status.
func (g *globalGroup) addToStatus(resp *chanceryv1.GetMeshStatusResponse) {
	overlaps, unreachable, ignored := g.problems(0)
	resp.SourceErrors = slices.Concat(resp.SourceErrors, unreachable, overlaps)
	resp.Warnings = append(resp.Warnings, ignored[:min(len(ignored), maxWarnings)]...)
	for _, s := range g.group {
		cluster := &chanceryv1.GlobalCluster{Name: s.Name, Own: s.Own()}
		cluster.PodRanges = collect.Map(s.Ranges, netip.Prefix.String)
		for _, x := range s.All() {
			cluster.Services++
			cluster.Endpoints += uint32(len(x.Endpoints))
		}
		if err := s.Lost(0); err != nil {
			cluster.Error = err.Error()
		}
		resp.GlobalClusters = append(resp.GlobalClusters, cluster)
	}
	var all []*chanceryv1.GlobalService
	for _, x := range g.exchanges {
		for _, service := range x.withRemoteEndpoints() {
			all = append(all, service)
			for _, n := range service.GetRemoteEndpoints() {
				resp.RemoteEndpoints += n
			}
		}
	}
	resp.GlobalServices = fairShare(all, maxGlobalServices, func(s *chanceryv1.GlobalService) string {
		return nameOf(s.GetName()).Namespace
	})
	resp.GlobalServicesOmitted = uint32(len(all) - len(resp.GlobalServices))
}
