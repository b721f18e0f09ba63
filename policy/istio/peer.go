package istio

import (
	"maps"
	"slices"
	"strconv"

	"github.com/chancery-project/chancery/policy"
)

// peer parses the spec of a PeerAuthentication.
func peer(spec node, h head) *policy.PeerAuthentication {
	spec.known("selector", "mtls", "portLevelMtls")
	h.noDryRun(spec.r, "a "+KindPeer)
	p := &policy.PeerAuthentication{Ref: h.ref, Created: h.created, Target: target(spec, h, false)}
	if n, ok := spec.object("mtls"); ok {
		p.Mode = mode(n)
	}
	if h.root && len(p.Target.Labels) > 0 {
		spec.r.warn("spec.selector",
			"of a %s in the root namespace selects nothing; move it to the workloads' namespace", KindPeer)
	}
	n, ok := spec.object("portLevelMtls")
	switch {
	case !ok:
		return p
	case len(n.fields) == 0:
		n.r.fail(n.at, "is empty; add a port or remove it")
	case len(p.Target.Labels) == 0 && len(spec.r.errors) == 0: // after an error, a label may have been dropped
		n.r.fail(n.at, "needs a selector with labels, because ports are workload ports")
	}
	p.Ports = map[uint16]policy.Mode{}
	for _, port := range slices.Sorted(maps.Keys(n.fields)) {
		at := n.at + "[" + clip(port) + "]"
		v, err := strconv.ParseUint(port, 10, 16)
		if err != nil || strconv.FormatUint(v, 10) != port || v == 0 {
			n.r.fail(at, "invalid port %q; it should be a number from 1 to 65535", clip(port))
		}
		m, ok := n.r.asObject(n.fields[port], at)
		if ok {
			p.Ports[uint16(v)] = mode(m)
		}
	}
	return p
}

// mode parses an object with an mTLS mode, such as spec.mtls.
func mode(n node) policy.Mode {
	n.known("mode")
	m := policy.Mode(n.choice("mode", "UNSET", string(policy.Disable), string(policy.Permissive), string(policy.Strict)))
	if m == "UNSET" {
		return policy.Unset
	}
	return m
}
