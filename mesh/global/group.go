package global

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
)

// Cluster is a cluster as the local config declares it.
type Cluster struct {
	Name   string
	Ranges []netip.Prefix
	// Server is the address of its servers, or empty if it is one of this CA's own clusters.
	Server string
}

// Own reports whether this CA serves the cluster.
func (c Cluster) Own() bool { return c.Server == "" }

// Contains reports whether an address is in the cluster's pod ranges.
func (c Cluster) Contains(ip netip.Addr) bool {
	return slices.ContainsFunc(c.Ranges, func(p netip.Prefix) bool { return p.Contains(ip) })
}

// Group has a Source for each cluster that takes part, in the order of the config.
type Group []*Source

// NewGroup returns empty sources. After each change of one, it calls changed with the affected Services.
func NewGroup(clusters []Cluster, changed func(from *Source, services []string)) (g Group) {
	for i, c := range clusters {
		s := &Source{Cluster: c, changed: changed, current: make(chan struct{})}
		s.namespaces.Limit.Count = NamespaceQuota
		for j, other := range clusters {
			if _, _, overlaps := overlap(c, other); overlaps && i != j {
				s.rivals = append(s.rivals, other)
			}
		}
		g = append(g, s)
	}
	return g
}

// Get returns the source of a cluster, or nil.
func (g Group) Get(cluster string) *Source {
	return collect.Find(g, func(s *Source) bool { return s.Name == cluster })
}

// Overlaps describes each pair of clusters whose pod ranges overlap.
func (g Group) Overlaps() (all []string) {
	for i, s := range g {
		for _, other := range g[i+1:] {
			if p, q, overlaps := overlap(s.Cluster, other.Cluster); overlaps {
				all = append(all, fmt.Sprintf("%s of cluster %s overlaps %s of cluster %s", p, s.Name, q, other.Name))
			}
		}
	}
	return all
}

func overlap(x, y Cluster) (p, q netip.Prefix, found bool) {
	for _, p := range x.Ranges {
		if i := slices.IndexFunc(y.Ranges, p.Overlaps); i >= 0 {
			return p, y.Ranges[i], true
		}
	}
	return p, q, false
}
