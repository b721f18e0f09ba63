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

// ownTopics are the subscriptions that a proxy's own resources need, as opposed to its dial targets.
type ownTopics struct {
	held []mesh.Topic // the topics that the stream is subscribed to
	// The inputs from which the topics were derived.
	namespace, account string
	policies           *policy.Effective
}

// topics returns the topics of the destinations on which the proxy's own resources may depend (see own.relates), and of
// those that the proxy gets without requesting them.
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

// subscribeTopics subscribes to the topics of the proxy's own resources and of its new dial targets.
func (s *stream) subscribeTopics(is state) {
	t := &s.topics
	topics := s.server.cfg.Topics
	if t.policies != is.policies || t.namespace != is.client.Namespace || t.account != is.client.ServiceAccount {
		next := ownTopics{s.own.proxy.topics(is.client, is.policies), is.client.Namespace, is.client.ServiceAccount,
			is.policies}
		// Subscribing before releasing keeps the topics of both lists without a gap.
		for _, topic := range next.held {
			topics.Subscribe(topic)
		}
		for _, topic := range t.held {
			topics.Release(topic, t.namespace)
		}
		*t = next
	}
	if s.demand == nil {
		return
	}
	for _, target := range s.demand.unbuilt {
		if !target.subscribed {
			target.subscribed = true
			topics.Subscribe(mesh.AddressTopic(target.address.Addr()))
		}
	}
}

// release ends the subscription of a dial target.
func (s *stream) release(target *dialTarget) {
	if target.subscribed {
		target.subscribed = false
		s.server.cfg.Topics.Release(mesh.AddressTopic(target.address.Addr()), s.topics.namespace)
	}
}

// releaseTopics ends all subscriptions, after the last update.
func (s *stream) releaseTopics() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, topic := range s.topics.held {
		s.server.cfg.Topics.Release(topic, s.topics.namespace)
	}
	for _, target := range s.targets() {
		s.release(target)
	}
}

// covered reports whether the catalog has enough data to update the proxy. It needs the topics of the proxy's own
// resources. It also needs each address for which the proxy had a cluster when it connected, because the first response
// removes every cluster that it does not confirm. The caller holds the catalog's lock.
func (s *stream) covered() bool {
	c := s.server.catalog.coverage
	if slices.ContainsFunc(s.topics.held, func(t mesh.Topic) bool { return !c.has(t) }) {
		return false
	}
	if d := s.demand; d != nil {
		decided := func(ip netip.Addr) bool { return c.decides(s.topics.namespace, ip) }
		d.restored = slices.DeleteFunc(d.restored, decided)
		if len(d.restored) > 0 {
			return false
		}
		d.restored = nil
	}
	return true
}
