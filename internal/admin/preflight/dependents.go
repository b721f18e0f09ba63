package preflight

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/chancery-project/chancery/internal/kube/dependents"
)

// dependents predicts whether the chart's hook would refuse the values, because they remove a feature in use.
func (c *check) dependents(ctx context.Context) error {
	impact, err := dependents.Assess(ctx, c.client, c.plan())
	if err != nil {
		return err
	}
	fix := "keep the installed values with Helm's --reset-then-reuse-values, and check them with `helm get values " +
		c.Release + " -n " + c.Namespace + " -o yaml | chancery preflight -f -`; or accept with --set force=" +
		impact.Token
	if c.Values.Force == impact.Token {
		fix = "none is needed, because the value force accepts this"
	}
	for i, r := range impact.Removals {
		c.report(Warning, fmt.Sprintf("these values remove %s", r), only(i == len(impact.Removals)-1, fix))
	}
	if err := c.spiffeIDs(ctx); err != nil {
		return err
	}
	return c.pass("the values remove no feature that is in use")
}

// only returns a value, or without the condition the zero value.
func only[T any](condition bool, value T) (zero T) {
	if condition {
		return value
	}
	return zero
}

// plan repeats the chart's template chancery.plan as far as features depend on it. A test compares the two.
func (i *Install) plan() *dependents.Plan {
	v := &i.Values
	p := &dependents.Plan{Namespace: i.Namespace, AgentNamespace: v.Agent.Namespace}
	p.Target.Injects = v.injects()
	if v.Server.Enabled {
		p.Target.Server = v.serverConfig()
		p.Target.External = v.Server.ExternalService.Type != ""
	}
	if v.Agent.Enabled {
		var ids []any
		for _, account := range v.Agent.Brokers {
			ids = append(ids, "/ns/"+account)
		}
		config := fields{"broker": fields{"ids": ids}}
		if v.SPIRE.SocketNames {
			config["socketAliases"] = []any{"spire-agent.sock", "socket", "api.sock"}
		}
		p.Target.Agent = &dependents.Agent{
			Config: over(config, v.Agent.Config), SPIFFEDriver: v.SPIRE.CSIDriver,
			NodeSelector: v.Agent.NodeSelector, Tolerations: v.Agent.Tolerations,
		}
		if a := v.Agent.Affinity; a != nil { // the default excludes only nodes that run no DaemonSet
			p.Target.Agent.NodeAffinity = a.NodeAffinity
		}
	}
	return p
}

func (v *Values) serverConfig() fields {
	var agents []any
	for _, account := range v.Cluster.NodeAgents {
		agents = append(agents, account)
	}
	if v.Agent.Enabled {
		agents = append(agents, v.Agent.Namespace+"/chancery-agent")
	}
	if v.Istio.Enabled {
		agents = append(agents, cmp.Or(v.Istio.ZtunnelNamespace, v.Istio.Namespace)+"/ztunnel")
	}
	own := fields{"nodeAgents": agents}
	if v.SPIRE.ClusterSPIFFEIDs.Enabled {
		own["clusterSPIFFEIDs"] = fields{}
	}
	clusters := []any{own}
	for _, remote := range v.RemoteClusters {
		clusters = append(clusters, fields{"name": remote.Name})
	}
	group := func(on bool, defaults, given fields) any { return only[any](on, over(defaults, given)) }
	root := v.Policy.RootNamespace
	return over(fields{
		"clusters":   clusters,
		"publishing": fields{"configMaps": fields{}, "istio": v.Istio.Enabled},
		"naming":     v.Naming.Enabled,
		"policy":     group(v.Policy.Enabled, fields{"rootNamespace": root}, nil),
		"jwt":        group(v.JWT.Enabled, fields{"discovery": v.JWT.Config["issuer"]}, v.JWT.Config),
		"dnsNames":   group(v.DNSNames.Enabled, fields{"services": true}, v.DNSNames.Config),
		"linkerd":    group(v.Linkerd.Enabled, fields{"listen": v.Linkerd.Proxies}, v.Linkerd.Config),
		"mesh": group(v.Mesh.Enabled, fields{"passthrough": v.Mesh.Passthrough, "rootNamespace": root},
			v.Mesh.Config),
	}, v.Server.Config)
}

// over merges a copy of given into defaults, because other checks read the values at the same time.
func over(defaults, given fields) fields {
	var copied fields
	if data, err := json.Marshal(given); err == nil && json.Unmarshal(data, &copied) == nil { // it came from JSON
		merge(defaults, copied)
	}
	return defaults
}
