package control

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/mesh/global"
)

// GlobalConfig is the group `mesh.global`.
type GlobalConfig struct {
	// Clusters lists the clusters that exchange the endpoints of global Services, with at least one of this CA's own.
	// Every CA of a fleet can have the same list.
	Clusters []GlobalCluster `json:"clusters,omitempty"`
}

// GlobalCluster is a cluster that exchanges the endpoints of global Services.
type GlobalCluster struct {
	// Name is its name in `mesh.clusters` or, for a cluster with its own CA, at the parent. Required.
	Name string `json:"name"`
	// PodRanges are the networks of its pods, in CIDR notation. Its endpoints at other addresses are ignored. Required.
	PodRanges []string `json:"podRanges"`
	// Server is the HOST:PORT at which this CA reaches the cluster's `listen`. Required for a cluster of another CA.
	Server string `json:"server,omitempty"`
}

// ParseGlobal validates the group `mesh.global`. nameAtParent is empty unless this CA follows a parent.
func (s *Settings) ParseGlobal(nameAtParent string, known []clusters.Config) error {
	if s.config.Global == nil || len(s.config.Global.Clusters) == 0 {
		return nil
	}
	entries := s.config.Global.Clusters
	own := s.ownClusters(nameAtParent, known)
	if len(entries) > global.MaxClusters {
		return fmt.Errorf("mesh.global.clusters: has %d entries; the limit is %d", len(entries), global.MaxClusters)
	}
	s.globalNames = map[string]string{}
	networks := map[string]bool{}
	for i, e := range entries {
		if e.Name == "" || slices.ContainsFunc(entries[:i], func(o GlobalCluster) bool { return o.Name == e.Name }) {
			return fmt.Errorf("mesh.global.clusters[%d].name: is missing or listed twice", i)
		}
		watched, isOwn := own[e.Name]
		if isOwn {
			s.globalNames[watched.Name] = e.Name
			networks[watched.Network] = true
		}
		c, err := e.parse(isOwn)
		if err != nil {
			return fmt.Errorf("mesh.global.clusters[%d].%w", i, err)
		}
		s.global = append(s.global, c)
	}
	switch {
	case len(networks) == 0:
		return fmt.Errorf("mesh.global.clusters: lists none of this CA's clusters; add an entry named %q",
			slices.Sorted(maps.Keys(own)))
	case len(networks) > 1:
		return errors.New("mesh.global.clusters: lists clusters that mesh.clusters puts into different networks; " +
			"calls between clusters need one network")
	}
	return nil
}

// ownClusters returns the watched clusters by the names that they may have in the list. If no cluster is watched, the
// only value is the zero ClusterConfig.
func (s *Settings) ownClusters(nameAtParent string, known []clusters.Config) map[string]ClusterConfig {
	watched := s.config.Clusters
	own := map[string]ClusterConfig{}
	switch {
	case nameAtParent != "" && len(watched) == 1: // the chart gives every cluster the same local name
		own[nameAtParent] = watched[0]
	case nameAtParent != "" && len(watched) == 0:
		own[nameAtParent] = ClusterConfig{}
	case len(watched) == 0 && len(known) > 0:
		own[known[0].Name] = ClusterConfig{}
	default:
		for _, c := range watched {
			own[c.Name] = c
		}
	}
	return own
}

// parse validates an entry. own says that this CA serves the cluster, which then needs no server.
func (e GlobalCluster) parse(own bool) (global.Cluster, error) {
	c := global.Cluster{Name: e.Name}
	if len(e.PodRanges) == 0 {
		return c, errors.New("podRanges: is missing; list the networks of the cluster's pods, such as 10.1.0.0/16")
	}
	for i, text := range e.PodRanges {
		p, err := netip.ParsePrefix(text)
		if err != nil || p != p.Masked() || p.Addr().Is4In6() {
			return c, fmt.Errorf("podRanges[%d]: %.80q is not a network such as 10.1.0.0/16", i, text)
		}
		c.Ranges = append(c.Ranges, p)
	}
	if own {
		return c, nil
	}
	host, port, _ := net.SplitHostPort(e.Server)
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || host == "" {
		return c, fmt.Errorf("server: is %.80q; this CA does not serve cluster %.80q, so it needs the HOST:PORT of "+
			"that cluster's servers", e.Server, e.Name)
	}
	c.Server = e.Server
	return c, nil
}

// GlobalNames returns the names under which this CA's clusters exchange global Services.
func (s *Settings) GlobalNames() []string {
	return slices.Sorted(maps.Values(s.globalNames))
}
