package mesh

import (
	"crypto/sha256"
	"net/netip"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
)

// Limits on the subscription of one agent.
const (
	// MaxTopics is the number of topics beyond which an agent gets all resources.
	MaxTopics = 20_000
	// MaxHeld is the number of resources that an agent can keep when it reconnects.
	MaxHeld = 32_768
)

// Topic selects the resources that an agent needs for one purpose. It is the bytes of an IP address, or a hash. A
// collision only adds resources, because the agent decides by their contents.
type Topic string

const hashedTopicSize = 8

func hashedTopic(parts ...string) Topic {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return Topic(sum[:hashedTopicSize])
}

// DialedByName selects the destinations for which Destination.Preloaded holds, except those of one namespace.
var DialedByName = hashedTopic("by name")

// DialedByNameIn selects the destinations that only the clients of a namespace dial by name.
func DialedByNameIn(namespace string) Topic { return hashedTopic("by name", namespace) }

// AddressTopic selects the pod that has an address, and the destinations that clients may dial or must not reach there.
func AddressTopic(ip netip.Addr) Topic { return Topic(ip.AsSlice()) }

// NameTopic selects a destination by its name.
func NameTopic(name string) Topic { return hashedTopic("name", name) }

// HostTopic selects the destinations that have a DNS name.
func HostTopic(host string) Topic { return hashedTopic("host", host) }

// EndpointTopic selects the destinations of a namespace that have an endpoint at an address.
func EndpointTopic(namespace string, ip netip.Addr) Topic {
	return hashedTopic("endpoint", namespace, string(ip.AsSlice()))
}

// EgressTopic selects the external destinations whose egress has a service account.
func EgressTopic(namespace, account string) Topic { return hashedTopic("egress", namespace, account) }

// WaypointTopic selects the destinations that use a waypoint.
func WaypointTopic(namespace, name string) Topic { return hashedTopic("waypoint", namespace, name) }

// Address returns the address of an AddressTopic.
func (t Topic) Address() (netip.Addr, bool) { return netip.AddrFromSlice([]byte(t)) }

// Valid reports whether the topic has a possible length.
func (t Topic) Valid() bool { return len(t) == 4 || len(t) == 16 || len(t) == hashedTopicSize }

// DialedByName reports whether clients reach the destination at addresses that only DNS knows.
func (d *Destination) DialedByName() bool { return d.DialedName() != "" }

// Topics returns the topics that select the destination, sorted.
func (d *Destination) Topics() []Topic {
	all := []Topic{NameTopic(d.Name)}
	for _, host := range d.Hosts {
		all = append(all, HostTopic(host))
	}
	for _, byCluster := range []map[string][]netip.Addr{d.Addresses, d.LocalAddresses, d.Blocked} {
		for _, addresses := range byCluster {
			for _, ip := range addresses {
				all = append(all, AddressTopic(ip))
			}
		}
	}
	namespace, _, _ := strings.Cut(d.Name, "/")
	for _, p := range d.Ports {
		for _, e := range p.Endpoints {
			ip, err := netip.ParseAddr(e.Address)
			if err != nil {
				continue
			}
			if all = append(all, EndpointTopic(namespace, ip)); d.Headless {
				all = append(all, AddressTopic(ip))
			}
		}
	}
	if o := d.Outside; o != nil && d.Preloaded() && o.Namespace != "" {
		all = append(all, DialedByNameIn(o.Namespace))
	} else if d.Preloaded() {
		all = append(all, DialedByName)
	}
	if o := d.Outside; o != nil && o.Provider != "" {
		all = append(all, HostTopic(o.Provider))
	}
	for _, name := range d.Waypoints {
		all = append(all, WaypointTopic(namespace, name))
	}
	if x := d.External; x != nil && x.Egress != nil {
		all = append(all, EgressTopic(x.Egress.Namespace, x.Egress.ServiceAccount))
	}
	return collect.Distinct(all)
}

// An agent that subscribes by topic has three more kinds of keys in its Table. Their resources are empty.
const (
	// PartialKey marks a table that has only the resources of some topics.
	PartialKey = "partial"

	topicPrefix = "topic:"
	rangePrefix = "range:"
)

// Key returns the key that marks a partial table as having all resources of the topic.
func (t Topic) Key() string { return topicPrefix + string(t) }

// IsMark reports whether a key is PartialKey, that of a topic or that of a range.
func IsMark(key string) bool {
	return key == PartialKey || strings.HasPrefix(key, topicPrefix) || strings.HasPrefix(key, rangePrefix)
}

// DigestSize is the length of a Digest.
const DigestSize = 16

// Digest identifies a version of a resource on every server.
type Digest [DigestSize]byte

// DigestOf returns the digest of a resource's key and JSON.
func DigestOf(key string, value []byte) Digest {
	h := sha256.New()
	h.Write(append([]byte(key), 0))
	h.Write(value)
	return Digest(h.Sum(nil))
}
