package preflight

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
)

// This file builds the server's and the agent's config from the chart's values, as the chart's templates do, so that
// they can be validated before the install. A value that only(...) leaves at zero stands for a key that is not set.

// checkConfigs predicts whether the chart's hook would refuse the values, because a server or an agent could not start.
func checkConfigs(ctx context.Context, t target, out *outcome) error {
	if err := t.CheckConfigs(ctx, t.plan()); err != nil {
		out.report(Failed, err.Error(), "correct that key in server.config, agent.config or the config of its feature")
	}
	for _, file := range t.Values.utf16Files {
		out.report(Warning, "the values in "+file+" are in UTF-16, which Helm 3 reads and Helm 4 refuses",
			"save the file as UTF-8")
	}
	return out.pass("the configs are valid; the files and services that they name were not checked")
}

// agentConfig repeats the template chancery.agentConfig, with stand-ins for addresses and paths.
func (v *Values) agentConfig() fields {
	ids := collect.Map(v.Agent.Brokers, func(account string) any { // account is NAMESPACE/NAME
		return "spiffe://" + v.TrustDomain + "/ns/" + strings.Replace(account, "/", "/sa/", 1)
	})
	return over(fields{
		"servers": []any{"chancery:8443"}, "serverRoots": "/roots", "tokenFile": "/token", "node": fields{},
		"trustDomain": v.TrustDomain, "broker": only[any](ids != nil, fields{"ids": ids}),
		"socketAliases": only(v.SPIRE.SocketNames, []any{"spire-agent.sock", "socket", "api.sock"}),
	}, v.Agent.Config)
}

// serverConfig repeats the template chancery.serverConfig, with stand-ins for addresses and paths. It leaves out the
// real ports, because the chart itself checks them for conflicts.
func (v *Values) serverConfig() fields {
	const anyPort = ":0"
	local := v.Cluster.Name
	clusters, names := v.clusters()
	// group returns the config of an optional feature: the user's keys over the defaults, or nil if the feature is off.
	group := func(on bool, defaults, given fields) any { return only[any](on, over(defaults, given)) }
	root := v.Policy.RootNamespace
	discovery := only[any](v.JWT.Config["issuer"] != nil && v.JWT.Config["issuer"] != "", fields{"listen": anyPort})
	injection := fields{"listen": anyPort, "cluster": local, "pod": fields{"image": "chancery", "proxyImage": "envoy"}}
	ownIfSeveral := only(len(clusters) > 1, local)
	config := over(fields{
		"trustDomain": v.TrustDomain, "listen": anyPort, "metrics": anyPort, "auditLog": "/data/audit.jsonl",
		"state": fields{
			"kubernetes": fields{"namespace": v.StateNamespace, "inCluster": true}, "sealingKey": "/key",
		},
		"issuer":           only[any](v.Server.CacertsSecret != "", fields{"cacerts": "/cacerts"}),
		"clusters":         clusters,
		"kubernetesAdmins": only[any](v.Admin.Enabled, fields{"cluster": local}),
		"publishing": fields{
			"configMaps": fields{}, "cluster": ownIfSeveral,
			"istio": only[any](v.Istio.Enabled, fields{"namespace": v.Istio.Namespace}),
		},
		"naming": group(v.Naming.Enabled, fields{"rootNamespace": root, "clusters": names}, nil),
		"policy": group(v.Policy.Enabled, fields{
			"rootNamespace": root, "clusters": names,
			"webhook": only[any](v.validates(), fields{"listen": anyPort, "cluster": local}),
		}, nil),
		"jwt":      group(v.JWT.Enabled, fields{"discovery": discovery}, v.JWT.Config),
		"dnsNames": group(v.DNSNames.Enabled, fields{"services": true}, v.DNSNames.Config),
		"certManager": group(v.CertManager.Enabled, fields{
			"enabled": true, "cluster": cmp.Or(v.CertManager.Cluster, local), "grants": v.CertManager.Grants,
			"maxDuration": v.CertManager.MaxDuration, "quota": v.CertManager.Quota,
		}, nil),
		"restarts": fields{"cluster": local, "namespaces": v.Restarts.Namespaces},
		"linkerd": group(v.Linkerd.Enabled, fields{
			"listen": only(v.Linkerd.Proxies, anyPort), "cluster": only(v.Linkerd.Proxies, ownIfSeveral),
		}, v.Linkerd.Config),
		"mesh": group(v.Mesh.Enabled, fields{
			"passthrough":   only(v.Mesh.Passthrough != "auto", v.Mesh.Passthrough),
			"rootNamespace": root, "clusters": names,
			"injection": only[any](v.injects(), injection),
		}, v.Mesh.Config),
	}, v.Server.Config)
	if !v.Restarts.Enabled {
		delete(config, "restarts")
	}
	// The chart supplies a service account token for a parent Chancery CA, unless the user has configured a join token.
	// The parent may be the current source of issuers or the previous one.
	previous, _ := config["previous"].(fields)
	for _, sources := range []fields{config, previous} {
		parent, _ := sources["parent"].(fields)
		client, ok := parent["chancery"].(fields)
		if join, _ := client["joinTokenFile"].(string); ok && join == "" {
			client["tokenFile"] = "/token"
		}
	}
	return config
}

// clusters returns the entries of the server's config key `clusters`. It also returns a {name: NAME} entry for each, by
// which the groups naming, policy and mesh refer to the clusters.
func (v *Values) clusters() (clusters, names []any) {
	agents := collect.Map(v.Cluster.NodeAgents, func(account string) any { return account })
	if v.Agent.Enabled {
		agents = append(agents, v.Agent.Namespace+"/chancery-agent")
	}
	if v.Istio.Enabled {
		agents = append(agents, cmp.Or(v.Istio.ZtunnelNamespace, v.Istio.Namespace)+"/ztunnel")
	}
	audiences := slices.Compact([]any{cmp.Or(v.Istio.TokenAudience, "istio-ca"), "chancery"})
	add := func(name, issuer string, entry fields) {
		merge(entry, fields{"name": name, "issuer": issuer, "audiences": audiences})
		clusters = append(clusters, entry)
		names = append(names, fields{"name": name})
	}
	add(v.Cluster.Name, v.Cluster.Issuer, fields{
		"inCluster": true, "nodeAgents": agents, "maxOutage": v.Cluster.MaxOutage,
		"clusterSPIFFEIDs": only[any](v.SPIRE.ClusterSPIFFEIDs.Enabled, fields{}),
	})
	for _, remote := range v.RemoteClusters {
		add(remote.Name, remote.Issuer, fields{"kubeconfig": "/kubeconfig"})
	}
	return clusters, names
}
