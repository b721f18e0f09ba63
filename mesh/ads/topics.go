package ads

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// Topics subscribes to the parts of the mesh that proxies use. Subscribe starts a subscription, and exactly one Release
// ends it.
type Topics interface {
	Subscribe(mesh.Topic)
	// Release also names the namespace of the proxy.
	Release(t mesh.Topic, namespace string)
}

type noTopics struct{}

func (noTopics) Subscribe(mesh.Topic)       {}
func (noTopics) Release(mesh.Topic, string) {}

// coverage records which parts of the mesh the catalog has: whether the table is partial, which topics a server has
// answered, and which address ranges the mesh uses.
type coverage map[string]bool // by the keys for which mesh.IsMark holds

// has reports whether the catalog has all resources of a topic.
func (c coverage) has(t mesh.Topic) bool { return !c[mesh.PartialKey] || c[t.Key()] }

// decides reports whether the catalog knows where an address leads for the clients of a namespace. An address outside
// the ranges that the mesh uses needs no answer from a server.
func (c coverage) decides(namespace string, ip netip.Addr) bool {
	return c.has(mesh.AddressTopic(ip)) || (!c[mesh.RangeOf(ip, "").Key()] && !c[mesh.RangeOf(ip, namespace).Key()])
}

// setMark adds a key to the coverage or removes it. If the key names an address range, it updates the ranges too.
func (c *catalog) setMark(key string, present bool) {
	if c.coverage[key] == present {
		return
	}
	n := 1
	c.coverage[key] = present
	if !present {
		delete(c.coverage, key)
		n = -1
	}
	if p, ok := mesh.ParseRangeKey(key); ok {
		c.ranges.addRange(p, n)
	}
}

// topics returns the topics of the destinations on which the proxy's own resources may depend (see
// proxyInputs.relates), and of those that the proxy gets without requesting them.
func (p *Proxy) topics(client mesh.Client, policies *policy.Effective) []mesh.Topic {
	all := []mesh.Topic{mesh.EgressTopic(client.Namespace, client.ServiceAccount)}
	if p.captured() {
		all = append(all, mesh.DialedByName, mesh.DialedByNameIn(client.Namespace), mesh.NameTopic(apiServer))
	}
	if name := p.waypointName(policies); name != "" {
		all = append(all, mesh.WaypointTopic(client.Namespace, name))
	}
	for _, ip := range p.IPs {
		all = append(all, mesh.EndpointTopic(client.Namespace, ip))
	}
	for _, out := range p.Outbound {
		all = append(all, mesh.NameTopic(out.Destination))
	}
	for provider := range maps.Values(policies.Set().Mesh.Providers) {
		all = append(all, mesh.HostTopic(providerHost(provider)))
	}
	return all
}

// topicSubscriptions are the subscriptions of one stream. The stream's mutex guards them.
type topicSubscriptions struct {
	source Topics
	held   []mesh.Topic // for the proxy's own resources, as opposed to its dial targets
	// The inputs from which held was derived.
	namespace, account string
	policies           *policy.Effective
}

// follow subscribes to the topics of the proxy's own resources, if their inputs have changed.
func (t *topicSubscriptions) follow(proxy *Proxy, client mesh.Client, policies *policy.Effective) {
	if t.policies == policies && t.namespace == client.Namespace && t.account == client.ServiceAccount {
		return
	}
	next := proxy.topics(client, policies)
	// Subscribing before releasing keeps the topics of both lists without a gap.
	for _, topic := range next {
		t.source.Subscribe(topic)
	}
	t.releaseHeld()
	t.held = next
	t.namespace = client.Namespace
	t.account = client.ServiceAccount
	t.policies = policies
}

func (t *topicSubscriptions) releaseHeld() {
	for _, topic := range t.held {
		t.source.Release(topic, t.namespace)
	}
}

// subscribe starts the subscription of a dial target that has none.
func (t *topicSubscriptions) subscribe(target *dialTarget) {
	if !target.subscribed {
		target.subscribed = true
		t.source.Subscribe(mesh.AddressTopic(target.address.Addr()))
	}
}

// release ends the subscription of a dial target.
func (t *topicSubscriptions) release(target *dialTarget) {
	if target.subscribed {
		target.subscribed = false
		t.source.Release(mesh.AddressTopic(target.address.Addr()), t.namespace)
	}
}

// answeredIn reports whether the catalog has the topics of the proxy's own resources.
func (t *topicSubscriptions) answeredIn(c coverage) bool {
	return !slices.ContainsFunc(t.held, func(topic mesh.Topic) bool { return !c.has(topic) })
}
