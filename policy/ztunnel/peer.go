package ztunnel

import (
	"maps"
	"slices"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/policy"
)

// staticStrict is the policy that workloads of mode STRICT on all ports name, as Istio's control plane calls it.
const staticStrict = "istio_converted_static_strict"

// convertedPrefix begins the names of policies that were made of a PeerAuthentication with ports of their own.
const convertedPrefix = "converted_peer_authentication_"

// peer converts a workload's mTLS modes for ztunnel, which accepts both mTLS and plaintext on every port. It returns a
// policy that denies peers without an identity on STRICT ports, or nil if there are none.
func peer(modes policy.PeerModes, root string) *istiosecurity.Authorization {
	strict := modes.Mode == policy.Strict
	var other []uint32 // ports that are not as the rest
	for _, p := range slices.Sorted(maps.Keys(modes.Ports)) {
		if (modes.Ports[p] == policy.Strict) != strict {
			other = append(other, uint32(p))
		}
	}
	if !strict && len(other) == 0 {
		return nil
	}
	a := &istiosecurity.Authorization{Name: staticStrict, Namespace: root,
		Scope: istiosecurity.Scope_WORKLOAD_SELECTOR, Action: istiosecurity.Action_DENY}
	if from := modes.PortsFrom; from != nil && len(other) > 0 {
		a.Name = convertedPrefix + from.Name
		a.Namespace = from.Namespace
	}
	plaintext := &istiosecurity.Match{NotPrincipals: []*istiosecurity.StringMatch{presence()}}
	rules := []*istiosecurity.Rules{{Matches: []*istiosecurity.Match{plaintext}}}
	if !strict {
		plaintext.DestinationPorts = other
	} else if len(other) > 0 {
		rules = append(rules, &istiosecurity.Rules{Matches: []*istiosecurity.Match{{NotDestinationPorts: other}}})
	}
	a.Groups = []*istiosecurity.Group{{Rules: rules}}
	return a
}
