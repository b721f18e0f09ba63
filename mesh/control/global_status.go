package control

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
)

// maxGlobalServices limits the Services with remote endpoints that a status lists.
const maxGlobalServices = 1000

// GlobalProblems describes the pod networks that overlap, the peers that have been unreachable for at least minAge, and
// the exports that are not accepted in full. c may be nil.
func (c *Controller) GlobalProblems(minAge time.Duration) (overlaps, unreachable, ignored []string) {
	if len(c.Global()) == 0 {
		return nil, nil, nil
	}
	overlaps = c.global.group.Overlaps()
	for _, v := range c.serving() {
		overlaps = append(overlaps, v.strayAddresses()...)
	}
	for _, s := range c.global.group {
		ignored = append(ignored, s.Ignored()...)
	}
	return overlaps, c.unreachablePeers(minAge), ignored
}

// strayAddresses describes the overlaps that the config does not show: local addresses in another cluster's ranges.
func (c *Controller) strayAddresses() (all []string) {
	if c.global.own == nil {
		return nil
	}
	addresses := c.registry.Addresses()
	slices.SortFunc(addresses, netip.Addr.Compare)
	for _, s := range c.global.others {
		if i := slices.IndexFunc(addresses, s.Owns); i >= 0 {
			all = append(all, fmt.Sprintf("cluster %s has a pod or Service at %s, in the podRanges of cluster %s",
				c.global.own.Name, addresses[i], s.Name))
		}
	}
	return all
}

// unreachablePeers describes the clusters of other CAs that have been unreachable for at least minAge.
func (c *Controller) unreachablePeers(minAge time.Duration) (all []string) {
	for _, s := range c.Global() {
		if err := s.Lost(minAge); err != nil {
			all = append(all, fmt.Sprintf("cannot follow cluster %s at %s: %v", s.Name, s.Server, err))
		}
	}
	return all
}

// addGlobal adds the clusters, their problems and the remote endpoints to a status.
func (c *Controller) addGlobal(resp *chanceryv1.GetMeshStatusResponse) {
	overlaps, unreachable, ignored := c.GlobalProblems(0)
	resp.SourceErrors = slices.Concat(resp.SourceErrors, unreachable, overlaps)
	resp.Warnings = append(resp.Warnings, ignored[:min(len(ignored), maxWarnings)]...)
	for _, s := range c.global.group {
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
	for _, v := range c.serving() {
		for _, service := range v.withRemoteEndpoints() {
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

// withRemoteEndpoints returns the published destinations that have remote endpoints, sorted by name.
func (c *Controller) withRemoteEndpoints() (all []*chanceryv1.GlobalService) {
	offered := map[string]bool{}
	for _, s := range c.global.others {
		for service := range s.All() {
			offered[service] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(offered)) {
		r, _ := c.table.Get(name)
		if r.AsDestination() == nil {
			continue
		}
		service := &chanceryv1.GlobalService{Name: name, Cluster: c.global.own.Name, RemoteEndpoints: map[string]uint32{}}
		for _, p := range r.AsDestination().Ports {
			for _, e := range p.Endpoints {
				if !e.NotReady {
					service.LocalEndpoints++
				}
			}
			for _, e := range p.Remote {
				service.RemoteEndpoints[e.Cluster]++
			}
		}
		if len(service.RemoteEndpoints) > 0 {
			all = append(all, service)
		}
	}
	return all
}

// describeRemote adds the other clusters' endpoints of a port to the facts, and returns usable without those endpoints.
func (c *Controller) describeRemote(f *callpath.Facts, d *mesh.Destination, usable []mesh.Endpoint) []mesh.Endpoint {
	name := nameOf(d.Name)
	f.Global = c.globalService(name) != nil
	for _, s := range c.global.others {
		if x, ok := s.Accepted.Get(d.Name); ok && len(x.Endpoints) > 0 {
			f.OfferedBy = append(f.OfferedBy, s.Name)
		}
	}
	if f.Global {
		f.SourceErrors = append(f.SourceErrors, c.top.unreachablePeers(0)...)
	}
	port := d.Ports[slices.IndexFunc(d.Ports, func(p mesh.Port) bool { return p.Number == f.Port.Number })]
	remote := map[string]bool{}
	for _, e := range port.UsableRemote() { // sorted by cluster
		remote[e.Address] = true
		if n := len(f.Remote); n > 0 && f.Remote[n-1].Cluster == e.Cluster {
			f.Remote[n-1].Count++
		} else {
			f.Remote = append(f.Remote, callpath.Remote{Cluster: e.Cluster, Address: e.Address, Port: e.Port, Count: 1})
		}
	}
	if f.Client.Proxy != callpath.Envoy {
		f.Remote = nil
	}
	return slices.DeleteFunc(usable, func(e mesh.Endpoint) bool { return remote[e.Address] })
}
