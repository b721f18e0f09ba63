package meshes

import (
	"cmp"
	"context"
	"encoding/json"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/mesh"
	"github.com/chancery-project/chancery/internal/registry"
	"github.com/chancery-project/chancery/policy"
)

// ready reports whether every input has been read. Partial data would remove endpoints, or downgrade connections.
func (c *Controller) ready() bool {
	return c.registry.Synced() && c.env.Naming.Synced() && (c.env.Policies == nil || c.env.Policies.Known())
}

// publish recomputes the destinations that each change affects.
func (c *Controller) publish(ctx context.Context) error {
	var rules []*destinationRule
	all := true
	for {
		var peers <-chan struct{}
		if c.env.Policies != nil {
			peers = c.env.Policies.PeersChanged()
		}
		if c.ready() {
			changes := c.watch.Take()
			if all = all || changes.Has(destinationRules); all {
				rules = sortedRules(c.registry.List(destinationRules))
				for _, o := range c.registry.List(registry.Services) {
					changes.Services[o.Name] = true
				}
			}
			next := map[string]*mesh.Resource{mesh.SettingsKey: {Settings: &mesh.Settings{Passthrough: c.settings.passthrough}}}
			for name := range changes.Services {
				next[name.String()] = c.resource(name, rules)
			}
			c.publishKuma(changes, next)
			if err := c.apply(next); err != nil {
				return err
			}
			all = false
		}
		select {
		case <-ctx.Done():
			return nil
		case <-c.watch.Wake:
		case <-peers:
		}
		select {
		case <-peers:
			all = true
		default:
		}
	}
}

// apply publishes the resources that differ from the current ones. A nil resource is removed.
func (c *Controller) apply(next map[string]*mesh.Resource) error {
	var removed []string
	encoded := map[string][]byte{}
	for key, r := range next {
		current, _ := c.table.Get(key)
		if same := reflect.DeepEqual(current, r); same || r == nil {
			if delete(next, key); !same {
				removed = append(removed, key)
			}
			continue
		}
		var err error
		if encoded[key], err = json.Marshal(r); err != nil {
			return err
		}
	}
	c.table.Apply(next, removed)
	c.encoded.Apply(encoded, removed)
	return nil
}

// resource returns a Service's destination, or nil if clients dial no address of it.
func (c *Controller) resource(name registry.Name, rules []*destinationRule) *mesh.Resource {
	instances := slices.DeleteFunc(c.registry.Service(name), func(in registry.Instance) bool { return in.External })
	if len(instances) == 0 {
		return nil
	}
	short := name.Name + "." + name.Namespace
	d := &mesh.Destination{
		Name: name.String(), Hosts: []string{short + ".svc." + c.settings.config.ClusterDomain, short + ".svc", short},
		Addresses: map[string][]netip.Addr{},
	}
	d.Identities, _ = c.env.Naming.Source()(d.Name)
	slices.Sort(d.Identities)
	d.Rules = c.rulesFor(name, d.Hosts[0], rules)
	for _, in := range instances {
		cluster := c.scopeOf(in.Cluster)
		if d.Headless = d.Headless || in.Headless; len(in.Addresses) > 0 {
			d.Addresses[cluster] = append(d.Addresses[cluster], in.Addresses...)
		}
		for _, p := range in.Ports {
			i := slices.IndexFunc(d.Ports, func(q mesh.Port) bool { return q.Number == p.Number })
			if i < 0 {
				i, d.Ports = len(d.Ports), append(d.Ports, mesh.Port{Number: p.Number, Protocol: p.Protocol})
			}
			d.Ports[i].Endpoints = append(d.Ports[i].Endpoints, c.endpoints(in, p, cluster, d.Identities)...)
		}
	}
	for i := range d.Ports {
		d.Ports[i].Endpoints = distinct(d.Ports[i].Endpoints)
	}
	return &mesh.Resource{Destination: d}
}

// scopeOf returns the cluster whose clients may use what a cluster has, or "" for all. Envoy clients use only their own
// cluster's endpoints.
func (c *Controller) scopeOf(cluster string) string {
	if cluster == registry.Files || len(c.settings.config.Clusters) == 1 {
		return ""
	}
	return cluster
}

func (c *Controller) endpoints(in registry.Instance, p registry.ServicePort, cluster string, ids []string) (all []mesh.Endpoint) {
	for _, e := range in.Endpoints {
		port := e.Port(p)
		// Without its pod, an endpoint would look like one that needs plaintext.
		if port == 0 || e.Pod != "" && e.Owner == nil {
			continue
		}
		w := policy.Workload{Namespace: in.Namespace, Labels: cmp.Or(e.Owner, e.Slice).Labels}
		mtls := w.Labels[mesh.ProxyLabel] == mesh.ProxyLabelValue && !c.disabled(w, port)
		if mtls && e.Owner != nil {
			path := "/ns/" + in.Namespace + "/sa/" + e.Owner.Value.(*registry.Pod).Account
			if !slices.ContainsFunc(ids, func(id string) bool { return strings.HasSuffix(id, path) }) {
				continue // names come before endpoints
			}
		}
		all = append(all, mesh.Endpoint{Address: e.Address.String(), Port: port, Cluster: cluster, NotReady: !e.Ready,
			MTLS: mtls})
	}
	return all
}

// disabled reports whether a workload's port refuses mTLS.
func (c *Controller) disabled(w policy.Workload, port uint16) bool {
	if c.env.Policies == nil {
		return false
	}
	modes := c.env.Policies.Peer(w)
	mode, _ := modes.At(port)
	return mode == policy.Disable
}

// distinct sorts endpoints and drops repeated ones, which occur while one moves between slices. A ready one stays.
func distinct(all []mesh.Endpoint) []mesh.Endpoint {
	compare := func(x, y mesh.Endpoint) int {
		return cmp.Or(strings.Compare(x.Cluster, y.Cluster), strings.Compare(x.Address, y.Address),
			cmp.Compare(x.Port, y.Port))
	}
	rank := map[bool]int{true: 1}
	slices.SortStableFunc(all, func(x,
		y mesh.Endpoint) int {
		return cmp.Or(compare(x, y), rank[x.NotReady]-rank[y.NotReady])
	})
	return slices.CompactFunc(all, func(x, y mesh.Endpoint) bool { return compare(x, y) == 0 })
}
