package mesh

import "slices"

// Rule is the TLS part of a DestinationRule.
type Rule struct {
	// Cluster limits the rule to its clients, unless it is empty.
	Cluster string `json:"cluster,omitempty"`
	// Namespaces limits the rule to their clients, unless it is empty. Labels must all be on the client.
	Namespaces []string          `json:"namespaces,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	TLS        TLS               `json:"tls,omitzero"`
	Ports      map[uint16]TLS    `json:"ports,omitempty"`
}

func (r *Rule) applies(c Client) bool {
	for k, v := range r.Labels {
		if got, ok := c.Labels[k]; !ok || got != v {
			return false
		}
	}
	inCluster := r.Cluster == "" || r.Cluster == c.Cluster
	inNamespace := len(r.Namespaces) == 0 || slices.Contains(r.Namespaces, c.Namespace)
	return inCluster && inNamespace
}

// withRule applies the first rule for the client. The result has no rules, so it does not depend on other clients'.
func (d *Destination) withRule(c Client) *Destination {
	if len(d.Rules) == 0 {
		return d
	}
	out := *d
	out.Rules = nil
	for _, r := range d.Rules {
		if !r.applies(c) {
			continue
		}
		out.Ports = slices.Clone(d.Ports)
		for i := range out.Ports {
			tls, own := r.Ports[out.Ports[i].Number]
			if !own {
				tls = r.TLS
			}
			out.Ports[i].TLS = tls
		}
		break
	}
	return &out
}
