package meshclient

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

// An agent rejects a policy set whose resource version of some kind is lower than before, but only if the objects of
// that kind differ too. This file makes that comparison between the set in effect, before, and the new one, after.

var (
	istioKinds = []string{istio.KindPeer, istio.KindRequest, istio.KindAuthorization}
	// portGroups are the API groups whose objects together make up a set's Ports.
	portGroups = []string{"policy.linkerd.io", "gateway.networking.k8s.io"}
)

// alike reports whether two sets have the same objects of a kind. It ignores the mesh config and fetched keys, which
// have other sources.
//
// If the workload's labels changed, only the objects that select both label sets are compared, because the others come
// and go with the labels. mTLS modes do not record their selectors, so for them it is enough that no port stops being
// STRICT.
func alike(before, after *policy.Set, kind string) bool {
	_, group, _ := strings.Cut(kind, ".")
	switch {
	case slices.Contains(portGroups, group):
		return samePorts(before, after)
	case slices.Contains(istioKinds, kind):
		return sameObjects(before, after, kind)
	}
	return samePorts(before, after) && sameObjects(before, after, anyKind) // another kind may affect any part of a set
}

// labelsDiffer reports whether the workload's labels have changed between the two sets.
func labelsDiffer(before, after *policy.Set) bool {
	return !maps.Equal(before.Workload.Labels, after.Workload.Labels)
}

// samePorts reports whether two sets have the same port policies. These do not record their selectors, so if the
// workload's labels changed, a port may pass to another Server, but not to a default.
func samePorts(before, after *policy.Set) bool {
	relabeled := labelsDiffer(before, after)
	for _, p := range slices.Concat(before.Ports, after.Ports) {
		oldPort := *before.Port(p.Port)
		newPort := *after.Port(p.Port)
		oldPort.Port = 0
		newPort.Port = 0
		moved := relabeled && newPort.Ref != oldPort.Ref && newPort.Ref.Kind != policy.KindDefault
		if !moved && !reflect.DeepEqual(oldPort, newPort) {
			return false
		}
	}
	return true
}

// anyKind selects the objects of all kinds.
const anyKind = ""

// sameObjects is alike for everything but the port policies.
func sameObjects(before, after *policy.Set, kind string) bool {
	wanted := func(k string) bool { return kind == anyKind || k == kind }
	if wanted(istio.KindPeer) && !sameModes(before, after) {
		return false
	}
	if wanted(istio.KindRequest) && !reflect.DeepEqual(sharedRequests(before, after), sharedRequests(after, before)) {
		return false
	}
	// Authorizations are compared for every kind, because they include the invalid objects of the others.
	return reflect.DeepEqual(sharedAuthorizations(before, after, kind), sharedAuthorizations(after, before, kind))
}

// sameModes reports whether two sets have the same mTLS modes. If the labels have changed, it is enough that no port
// stops being STRICT.
func sameModes(before, after *policy.Set) bool {
	return reflect.DeepEqual(before.Peer, after.Peer) || (labelsDiffer(before, after) && asStrict(before.Peer, after.Peer))
}

// asStrict reports whether each port that was STRICT before still is. That includes the ports without a mode of their
// own.
func asStrict(before, after policy.PeerModes) bool {
	for _, ports := range []map[uint16]policy.Mode{before.Ports, after.Ports} {
		for port := range ports {
			oldMode, _ := before.At(port)
			if newMode, _ := after.At(port); oldMode == policy.Strict && newMode != policy.Strict {
				return false
			}
		}
	}
	return before.Mode != policy.Strict || after.Mode == policy.Strict
}

// sharedAuthorizations returns the authorizations of a kind in s that also select the other set's workload, sorted.
func sharedAuthorizations(s, other *policy.Set, kind string) []*policy.Authorization {
	shared := collect.Filter(s.Authorizations, func(a *policy.Authorization) bool {
		return (kind == anyKind || a.Ref.Kind == kind) && a.Target.Selects(other.Workload.Labels)
	})
	slices.SortFunc(shared, func(x, y *policy.Authorization) int {
		return strings.Compare(x.Ref.String(), y.Ref.String())
	})
	return shared
}

// sharedRequests returns the request authentications in s that also select the other set's workload, sorted.
func sharedRequests(s, other *policy.Set) (shared []policy.RequestAuthentication) {
	for _, r := range s.Requests {
		if r.Target.Selects(other.Workload.Labels) {
			shared = append(shared, withoutKeys(*r))
		}
	}
	slices.SortFunc(shared, func(x, y policy.RequestAuthentication) int {
		return strings.Compare(x.Ref.String(), y.Ref.String())
	})
	return shared
}

// withoutKeys leaves out the keys that a server has fetched.
func withoutKeys(r policy.RequestAuthentication) policy.RequestAuthentication {
	r.Rules = slices.Clone(r.Rules)
	for i := range r.Rules {
		if r.Rules[i].JWKSURI != "" {
			r.Rules[i].JWKS = ""
		}
	}
	return r
}
