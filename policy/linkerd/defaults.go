package linkerd

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/policy"
)

// Annotations of a pod or a Namespace that affect the ports without a Server.
const (
	annotationPolicy   = "config.linkerd.io/default-inbound-policy"
	annotationOpaque   = "config.linkerd.io/opaque-ports"
	annotationIdentity = "config.linkerd.io/proxy-require-identity-inbound-ports"
)

var annotations = []string{annotationPolicy, annotationOpaque, annotationIdentity}

// defaultGrants returns the grants of each default policy.
func (s Settings) defaultGrants() map[string][]*policy.Grant {
	all := map[string][]*policy.Grant{}
	for _, name := range defaultPolicies {
		g := &policy.Grant{Ref: policy.Default(name), Clients: policy.ClientsAll}
		if name == allAuthenticated || name == clusterAuthenticated {
			g.Clients = policy.ClientsAuthenticated
		}
		if name == clusterUnauthenticated || name == clusterAuthenticated {
			g.Networks = subnets(s.ClusterNetworks)
		}
		if name != deny {
			all[name] = []*policy.Grant{g}
		}
	}
	return all
}

// podDefaults is what a pod's annotations say.
type podDefaults struct {
	policy           string   // the name of the default policy
	opaque, identity []uint16 // the sorted ports that are opaque, and those that require an identity
	warnings         []string
}

// maxAnnotatedPorts limits the ports of one annotation, each of which takes an entry in the pod's policy set.
const maxAnnotatedPorts = 4096

// podDefaults reads a pod's annotations, and those of its Namespace that it lacks. A nil pod stands for any, to check a
// Namespace's annotations.
func (s Settings) podDefaults(pod *policy.Pod, inherited map[string]string) podDefaults {
	annotation := func(key string) string {
		if pod != nil && pod.Annotations[key] != "" {
			return pod.Annotations[key]
		}
		return inherited[key]
	}
	d := podDefaults{policy: s.DefaultPolicy}
	if name := cmp.Or(annotation(annotationPolicy), annotation(keyPolicy)); slices.Contains(defaultPolicies, name) {
		d.policy = name
	} else if name != "" {
		d.policy = deny
		d.warnings = append(d.warnings,
			fmt.Sprintf("annotation %s %s; using %s", annotationPolicy, notOneOf(name, defaultPolicies), d.policy))
	}
	var err error
	d.opaque, err = parsePorts(pod, annotationOpaque, annotation(annotationOpaque))
	if err != nil {
		d.warnings = append(d.warnings, fmt.Sprintf("%v; ignoring it", err))
	}
	d.identity, err = parsePorts(pod, annotationIdentity, annotation(annotationIdentity))
	if err != nil {
		d.policy = requireIdentity(d.policy)
		d.warnings = append(d.warnings, fmt.Sprintf("%v; requiring an identity on all ports", err))
	}
	return d
}

// Warnings describes a workload's invalid annotations.
func (s Settings) Warnings(w *policy.Workload) []string {
	if w.Pod == nil {
		return nil
	}
	return s.podDefaults(w.Pod, nil).warnings
}

// at returns the default policy and the protocol of a port.
func (d *podDefaults) at(port uint16) (string, policy.Protocol) {
	name := d.policy
	protocol := policy.ProtocolDetect
	if _, ok := slices.BinarySearch(d.identity, port); ok {
		name = requireIdentity(name)
	}
	if _, ok := slices.BinarySearch(d.opaque, port); ok {
		protocol = policy.ProtocolOpaque
	}
	return name, protocol
}

// requireIdentity returns the authenticated variant of a default policy, such as all-authenticated for
// all-unauthenticated. Other policies are unchanged.
func requireIdentity(name string) string {
	return strings.Replace(name, "unauthenticated", "authenticated", 1)
}

// parsePorts reads an annotation that lists numbers, ranges and port names, such as "25,4000-4010,mysql", and returns
// the sorted ports. With a nil pod, valid names are skipped.
func parsePorts(pod *policy.Pod, annotation, value string) (ports []uint16, _ error) {
	for item := range strings.SplitSeq(value, ",") {
		switch item = strings.TrimSpace(item); {
		case len(ports) > maxAnnotatedPorts:
			return nil, fmt.Errorf("annotation %s has more than %d ports", annotation, maxAnnotatedPorts)
		case item == "", pod == nil && len(validation.IsValidPortName(item)) == 0:
			continue
		case pod != nil && pod.PortNames[item] != nil:
			ports = append(ports, pod.PortNames[item]...)
			continue
		}
		from, to, isRange := strings.Cut(item, "-")
		if !isRange {
			to = from
		}
		first, errFirst := strconv.ParseUint(strings.TrimSpace(from), 10, 16)
		last, errLast := strconv.ParseUint(strings.TrimSpace(to), 10, 16)
		if errFirst != nil || errLast != nil || first == 0 || last < first {
			return nil, fmt.Errorf("annotation %s has the invalid port %q", annotation, clip(item))
		}
		if len(ports)+int(last-first) >= maxAnnotatedPorts {
			return nil, fmt.Errorf("annotation %s has more than %d ports", annotation, maxAnnotatedPorts)
		}
		for p := first; p <= last; p++ {
			ports = append(ports, uint16(p))
		}
	}
	slices.Sort(ports)
	return ports, nil
}
