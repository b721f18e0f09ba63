package server

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/trust"
)

// KubernetesAdminsConfig selects the cluster whose users may be admins.
type KubernetesAdminsConfig struct {
	// Cluster is an entry of `clusters` with API server access. Default: the only one.
	Cluster string `json:"cluster,omitempty"`
}

// adminSettings are the parsed keys that say who may call the admin API over TLS, and where.
type adminSettings struct {
	remote  *remote.Settings
	scopes  *scope.Set
	cluster *clusters.Config // of kubernetesAdmins; nil without that key
	// ownClusters names the cluster that the server runs in, and the one whose users are admins.
	ownClusters []string
	// unmintable has the paths for which no SVID may be minted: the privileged ones, and those of the brokers. Brokers
	// are not privileged, because a team may have one in its own scope.
	unmintable map[string]string
}

// parseAdmins validates the keys about admins, viewers, scopes and brokers.
func parseAdmins(c *Config, known *clusters.Clusters) (a adminSettings, err error) {
	for i, team := range c.Scopes {
		if c.KubernetesAdmins == nil && len(team.KubernetesUsers)+len(team.KubernetesGroups) > 0 {
			return a, fmt.Errorf("scopes[%d]: kubernetesUsers and kubernetesGroups need kubernetesAdmins", i)
		}
	}
	a.unmintable = privilegedPaths(c)
	for i, id := range c.Brokers {
		if _, err := trust.ParseID(id); err != nil {
			return a, fmt.Errorf("brokers[%d]: %w", i, err)
		}
		a.unmintable[document.IdentityPath(id)] = "brokers"
	}
	a.scopes, err = scope.Parse(c.Scopes, privilegedPaths(c))
	if err != nil {
		return a, err
	}
	for _, cluster := range c.Clusters {
		if cluster.InCluster {
			a.ownClusters = append(a.ownClusters, cluster.Name)
		}
	}
	if c.KubernetesAdmins != nil {
		cluster, err := known.WithServer("kubernetesAdmins.cluster", c.KubernetesAdmins.Cluster)
		if err != nil {
			return a, err
		}
		a.cluster = &cluster
		a.ownClusters = append(a.ownClusters, cluster.Name)
	}
	a.remote, err = remote.Parse(remote.Config{
		Admins: c.Admins, Viewers: c.Viewers, AdminListen: c.AdminListen, Listen: c.Listen,
		Others: c.KubernetesAdmins != nil, Scopes: a.scopes.ByID(),
	})
	return a, err
}

// privilegedPaths returns the paths of the identities that no scope may include, each with the key that lists it. It
// ignores trust domains, because a migration can make any of them local.
func privilegedPaths(c *Config) map[string]string {
	paths := map[string]string{}
	add := func(key string, ids ...string) {
		for _, id := range ids {
			paths[document.IdentityPath(strings.TrimSpace(id))] = key
		}
	}
	add("admins", c.Admins...)
	add("viewers", c.Viewers...)
	for _, downstream := range c.Issuers {
		add("issuers", downstream.Identity)
	}
	for _, cluster := range c.Clusters {
		for _, agent := range cluster.NodeAgents {
			namespace, account, _ := strings.Cut(agent, "/")
			add("nodeAgents", "/ns/"+namespace+"/sa/"+account)
		}
	}
	return paths
}
