package ztunnel

import (
	"maps"
	"slices"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/policy"
)

// staticStrict is Istio's name for the policy of the workloads that are STRICT on all ports.
const staticStrict = "istio_converted_static_strict"

// convertedPrefix begins the names of policies that come from a PeerAuthentication with port-level modes.
const convertedPrefix = "converted_peer_authentication_"

// peer converts a workload's mTLS modes for ztunnel, which accepts both mTLS and plaintext on every port. It returns a
// policy that denies peers without an identity on STRICT ports, or nil if there are none.
func peer(modes policy.PeerModes, root string) *istiosecurity.Authorization {
	strict := modes.Mode == policy.Strict
	var exceptions []uint32 // the ports that differ from the workload in being STRICT or not
	for _, p := range slices.Sorted(maps.Keys(modes.Ports)) {
		if (modes.Ports[p] == policy.Strict) != strict {
			exceptions = append(exceptions, uint32(p))
		}
	}
	if !strict && len(exceptions) == 0 {
		return nil
	}
	a := &istiosecurity.Authorization{Name: staticStrict, Namespace: root,
		Scope: istiosecurity.Scope_WORKLOAD_SELECTOR, Action: istiosecurity.Action_DENY}
	if from := modes.PortsFrom; from != nil && len(exceptions) > 0 {
		a.Name = convertedPrefix + from.Name
		a.Namespace = from.Namespace
	}
	plaintext := &istiosecurity.Match{NotPrincipals: []*istiosecurity.StringMatch{presence()}}
	rules := []*istiosecurity.Rules{{Matches: []*istiosecurity.Match{plaintext}}}
	if !strict {
		plaintext.DestinationPorts = exceptions
	} else if len(exceptions) > 0 {
		rules = append(rules, &istiosecurity.Rules{Matches: []*istiosecurity.Match{{NotDestinationPorts: exceptions}}})
	}
	a.Groups = []*istiosecurity.Group{{Rules: rules}}
	return a
}
