package dnsnames

import (
	"errors"
	"slices"
	"time"

	"github.com/chancery-project/chancery/kube/podwatch"
)

// ClusterDomain returns the DNS domain of Services.
func (g *Guard) ClusterDomain() string { return g.settings.clusterDomain }

// Configured reports whether the config has the group dnsNames, and whether that turns on the watch of Services.
func (g *Guard) Configured() (names, services bool) {
	return g.settings.configured, g.settings.services
}

// Changed returns a channel that is closed when Services or reserved names change.
func (g *Guard) Changed() <-chan struct{} { return g.changed.Next() }

// ServicesOf returns the names of the Services that select a pod, or an error if they are not known.
func (g *Guard) ServicesOf(clusterName string, pod *podwatch.Pod) (names []string, _ error) {
	i := slices.IndexFunc(g.clusters, func(c *cluster) bool { return c.Name == clusterName })
	if !g.settings.services || i < 0 {
		return nil, errors.New("the server's config lacks dnsNames.services")
	}
	for _, s := range g.clusters[i].selecting(pod) {
		names = append(names, s.Name)
	}
	return names, g.clusters[i].servicesCurrent(time.Now())
}
