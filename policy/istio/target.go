package istio

import (
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

const (
	maxRefs   = 16
	maxLabels = 4096
	gateways  = "gateway.networking.k8s.io"
)

// attachable maps each kind that targetRefs may name to its API group.
var attachable = map[string]string{
	"Service": "", "ServiceEntry": "networking.istio.io", "Gateway": gateways, "GatewayClass": gateways,
}

// unknownRefs stands for references that could not be read. It reaches every gateway that they could have named.
var unknownRefs = []policy.TargetRef{{}}

// target reads selector, targetRef and targetRefs. refs is false for a PeerAuthentication, which has only a selector.
func target(spec node, h head, refs bool) policy.Target {
	t := policy.Target{Namespace: h.ref.Namespace, Labels: selector(spec)}
	if h.root {
		t.Namespace = ""
	}
	if !refs {
		return t
	}
	given := collect.Count([]string{"selector", "targetRef", "targetRefs"}, func(f string) bool { return !spec.empty(f) })
	if given > 1 {
		spec.r.fail(spec.at, "only one of selector, targetRef and targetRefs can be set")
	}
	if n, ok := spec.object("targetRef"); ok {
		t.Refs = append(t.Refs, targetRef(n, h))
	}
	for _, n := range spec.objects("targetRefs", maxRefs) {
		t.Refs = append(t.Refs, targetRef(n, h))
	}
	// Some references could not be read, so the invalid object must deny traffic to all that they could have meant.
	if len(t.Refs) < writtenRefs(spec) {
		t.Refs = append(t.Refs, unknownRefs...)
		if t.Labels == nil {
			t.Labels = map[string]string{} // not nil: it may be meant for ordinary workloads too
		}
	}
	return t
}

// writtenRefs counts the references in a spec, including malformed ones and those under a misspelled name.
func writtenRefs(spec node) (n int) {
	for name, value := range spec.fields {
		if name = fold(name); name != "targetref" && name != "targetrefs" {
			continue
		}
		if list, ok := value.([]any); ok {
			n += len(list)
		} else {
			n++
		}
	}
	return n
}

// selector returns the labels of spec.selector, without the invalid ones, or nil if there is no selector.
func selector(spec node) map[string]string {
	n, ok := spec.object("selector")
	if !ok {
		return nil
	}
	n.known("matchLabels")
	labels := n.labels("matchLabels")
	at := n.place("matchLabels")
	if len(labels) == 0 {
		n.r.warn(n.at, "has no labels, so it selects every workload in the namespace; omit the selector to make that "+
			"explicit")
	}
	if len(labels) > maxLabels {
		n.r.fail(at, "has %d labels; at most %d are allowed", len(labels), maxLabels)
	}
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		v := labels[k]
		switch {
		case k == "":
			n.r.fail(at, "has an empty key; it should be a label name")
		case strings.Contains(k+v, "*"):
			n.r.fail(at+"["+clip(k)+"]", "%q has a wildcard; labels are matched exactly", clip(k+"="+v))
		case len(v) > 63:
			n.r.fail(at+"["+clip(k)+"]", "has %d bytes; a label has at most 63", len(v))
		default:
			continue
		}
		delete(labels, k) // the object is invalid now, and its denial must not miss its workloads
	}
	return labels
}

func targetRef(n node, h head) policy.TargetRef {
	n.known("group", "kind", "name", "namespace")
	group, _ := n.text("group")
	kind, _ := n.text("kind")
	name, _ := n.text("name")
	if name == "" {
		n.r.fail(n.place("name"), "is missing; it should name a Service, ServiceEntry, Gateway or GatewayClass")
	} else if len(name) > 253 {
		n.r.fail(n.place("name"), "has %d bytes; at most 253 are allowed", len(name))
	}
	if ns, _ := n.text("namespace"); ns != "" {
		n.r.fail(n.place("namespace"), "is set; a policy can only target objects in its own namespace, so remove it")
	}
	canonical := group
	if group == "core" {
		canonical = ""
	}
	switch want, ok := attachable[kind]; {
	case kind == "":
		n.r.fail(n.place("kind"), "is missing; it should be Service, ServiceEntry, Gateway or GatewayClass")
	case !ok:
		n.r.fail(n.place("kind"), "%q is not supported; it should be Service, ServiceEntry, Gateway or GatewayClass", clip(kind))
	case canonical != want:
		n.r.fail(n.place("group"), "%q is not the group of a %s; it should be %q", clip(group), kind, want)
	}
	if kind == "GatewayClass" && !h.root {
		n.r.warn(n.at, "only a policy in the root namespace can target a GatewayClass; this has no effect")
	}
	ref := policy.TargetRef{Group: canonical, Kind: kind, Namespace: h.ref.Namespace, Name: name}
	if kind == "GatewayClass" {
		ref.Namespace = ""
	}
	return ref
}
