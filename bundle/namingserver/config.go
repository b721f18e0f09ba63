// Package namingserver runs secure naming in the server: it feeds the engine of trust/naming from clusters, rules,
// revocations and migrations, and serves its metrics and admin RPC.
package namingserver

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/naming"
)

// Config lists the sources of secure naming.
type Config struct {
	// Clusters lists the clusters whose Services, EndpointSlices, pods, ServiceEntries and WorkloadEntries are watched.
	// Nothing is served until all have synced. Write access to these objects controls who may serve their namespace's
	// services.
	Clusters []ClusterConfig `json:"clusters,omitempty"`
	// Rules add identities to those from clusters.
	Rules []RuleConfig `json:"rules,omitempty"`
	// RootNamespace is the namespace whose ServiceEntries may name identities for Services in any namespace. Default
	// istio-system.
	RootNamespace string `json:"rootNamespace,omitempty"`
	// ClusterDomain is the DNS domain of Services, to recognize them in ServiceEntry hosts. Default cluster.local.
	ClusterDomain string `json:"clusterDomain,omitempty"`
}

// ClusterConfig is a watched cluster.
type ClusterConfig struct {
	// Name is an entry of `clusters` with API server access. Required.
	Name string `json:"name"`
	// TrustDomain is the trust domain of its service accounts. Default: the server's.
	TrustDomain string `json:"trustDomain,omitempty"`
}

// RuleConfig lists the identities that may serve a service.
type RuleConfig struct {
	// Service is NAMESPACE/NAME, or NAMESPACE/HOST outside Kubernetes. Required and unique.
	Service string `json:"service"`
	// Identities are up to 200 SPIFFE IDs. An empty list declares the service without allowing any.
	Identities []string `json:"identities"`
}

// Settings is a validated Config.
type Settings struct {
	clusters            []cluster
	rules               []naming.RuleConfig
	root, clusterDomain string
}

// cluster is a watched cluster.
type cluster struct {
	name, kubeconfig string // no kubeconfig: inCluster
	domain           trust.Domain
	fed              bool // the service registry supplies its objects, so it needs no reader
}

// WithRegistry returns the settings with clusters whose objects an extension's registry of services supplies. p is nil
// if the config has no `naming`; root and clusterDomain then apply.
func WithRegistry(p *Settings, names []string, own trust.Domain, root, clusterDomain string) *Settings {
	if p == nil && len(names) > 0 {
		p = &Settings{root: root, clusterDomain: clusterDomain}
	}
	for _, name := range names {
		i := slices.IndexFunc(p.clusters, func(c cluster) bool { return c.name == name })
		if i < 0 {
			i = len(p.clusters)
			p.clusters = append(p.clusters, cluster{name: name, domain: own})
		}
		p.clusters[i].fed = true
	}
	return p
}

// maxRules bounds the rules of a config.
const maxRules = 10_000

// Parse validates the group `naming`. It returns nil if the group is absent.
func Parse(c *Config, own trust.Domain, known []clusters.Config) (*Settings, error) {
	if c == nil {
		return nil, nil
	}
	if len(c.Clusters)+len(c.Rules) == 0 {
		return nil, errors.New("naming: clusters and rules are both empty; set one, or remove naming")
	}
	p := &Settings{
		root: cmp.Or(c.RootNamespace, "istio-system"), clusterDomain: cmp.Or(c.ClusterDomain, "cluster.local"),
	}
	if err := naming.CheckName(p.root + "/x"); err != nil {
		return nil, fmt.Errorf("naming.rootNamespace: %.80q is not a valid namespace name", p.root)
	}
	if err := naming.CheckName("x/" + p.clusterDomain); err != nil || strings.HasPrefix(p.clusterDomain, "*") {
		return nil, fmt.Errorf("naming.clusterDomain: %.80q must be a DNS name, such as cluster.local", p.clusterDomain)
	}
	for i, one := range c.Clusters {
		parsed, err := parseCluster(one, own, known)
		if err != nil {
			return nil, fmt.Errorf("naming.clusters[%d].%w", i, err)
		}
		if slices.ContainsFunc(p.clusters, func(o cluster) bool { return o.name == parsed.name }) {
			return nil, fmt.Errorf("naming.clusters[%d].name: %q is listed twice", i, one.Name)
		}
		p.clusters = append(p.clusters, parsed)
	}
	return p, p.parseRules(c.Rules)
}

func parseCluster(c ClusterConfig, own trust.Domain, known []clusters.Config) (out cluster, err error) {
	out.name = c.Name
	out.domain = own
	if c.TrustDomain != "" {
		out.domain, err = trust.ParseDomain(c.TrustDomain)
		if err != nil {
			return out, fmt.Errorf("trustDomain: %w", err)
		}
	}
	i := slices.IndexFunc(known, func(k clusters.Config) bool { return k.Name == c.Name })
	switch {
	case i < 0:
		return out, fmt.Errorf("name: %.80q is not in the server's `clusters`", c.Name)
	case known[i].Kubeconfig == "" && !known[i].InCluster:
		return out, fmt.Errorf("name: cluster %q in `clusters` has neither kubeconfig nor inCluster, so its objects "+
			"cannot be read", c.Name)
	}
	out.kubeconfig = known[i].Kubeconfig
	return out, nil
}

func (p *Settings) parseRules(rules []RuleConfig) error {
	if len(rules) > maxRules {
		return fmt.Errorf("naming.rules: %d rules; the limit is %d", len(rules), maxRules)
	}
	seen := map[string]int{}
	for i, r := range rules {
		if err := naming.CheckName(r.Service); err != nil {
			return fmt.Errorf("naming.rules[%d].service: %w", i, err)
		}
		if first, twice := seen[r.Service]; twice {
			return fmt.Errorf("naming.rules[%d].service: %q is already in rules[%d]; put all its identities in "+
				"one list", i, r.Service, first)
		}
		seen[r.Service] = i
		if len(r.Identities) > naming.MaxNamed {
			return fmt.Errorf("naming.rules[%d].identities: %d identities; the limit is %d",
				i, len(r.Identities), naming.MaxNamed)
		}
		rule := naming.RuleConfig{Service: r.Service}
		for j, text := range r.Identities {
			id, err := trust.ParseID(text)
			if err == nil && id.Reserved() {
				err = fmt.Errorf("%s is reserved for Chancery and cannot serve a service", id)
			}
			if err != nil {
				return fmt.Errorf("naming.rules[%d].identities[%d]: %w", i, j, err)
			}
			rule.IDs = append(rule.IDs, id)
		}
		p.rules = append(p.rules, rule)
	}
	return nil
}
