package mesh

import (
	"net/netip"
	"slices"
	"strings"
)

// Pod is what a client needs to dial a pod that has a proxy by its IP address. It names neither the pod nor its node,
// so the pods of a workload have equal values, which servers and agents share.
type Pod struct {
	// Identities are its SPIFFE ID and the aliases of that.
	Identities []string `json:"ids"`
	// Ports take mTLS or, with Plaintext, do not. The sorted ports in Except do the opposite.
	Plaintext bool     `json:"plaintext,omitempty"`
	Except    []uint16 `json:"except,omitempty"`
	// TCP are the sorted ports that its Services declare as TCP. The protocol of the others is detected.
	TCP []uint16 `json:"tcp,omitempty"`
}

// MTLS reports whether a port takes mTLS.
func (p *Pod) MTLS(port uint16) bool { return p.Plaintext == slices.Contains(p.Except, port) }

// PodAddress identifies a Pod in a Table.
type PodAddress struct {
	// Cluster is empty for an address that clients of every cluster may use.
	Cluster string
	IP      netip.Addr
}

const podPrefix = "pod:"

// Key returns the key in a Table, such as "pod:10.0.0.7@east", or "pod:10.0.0.7" without a cluster.
func (a PodAddress) Key() string {
	return strings.TrimSuffix(podPrefix+a.IP.String()+"@"+a.Cluster, "@")
}

// ParsePodKey reports whether a key is that of a Pod, and returns its address.
func ParsePodKey(key string) (a PodAddress, ok bool) {
	rest, ok := strings.CutPrefix(key, podPrefix)
	if !ok {
		return a, false
	}
	ip, cluster, _ := strings.Cut(rest, "@")
	parsed, err := netip.ParseAddr(ip)
	return PodAddress{cluster, parsed}, err == nil
}
