package percluster

import (
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// ports returns a workload's port policies. A port for which its own cluster has objects keeps its policy. On the
// others, another cluster's objects apply to the clients that the port's default admits.
func (o *Outcome) ports(own, all *policy.Set, annotated bool) []policy.PortPolicy {
	if reflect.DeepEqual(own.Ports, all.Ports) {
		return own.Ports
	}
	numbers := collect.Map(slices.Concat(own.Ports, all.Ports), func(p policy.PortPolicy) uint16 { return p.Port })
	namespace := policy.Ref{Kind: linkerd.KindNamespace, Namespace: own.Workload.Namespace, Name: own.Workload.Namespace}
	var out []policy.PortPolicy
	inherited := false
	for _, number := range collect.Distinct(numbers) {
		mine := *own.Port(number)
		other := *all.Port(number)
		mine.Port = number
		other.Port = number
		next := mine
		from := declaredBy(other)
		switch {
		case reflect.DeepEqual(mine, other):
			out = append(out, mine)
			continue
		case declaredBy(mine).Kind != policy.KindDefault: // the workload's own cluster has objects for the port
			from = declaredBy(mine)
		case from.Kind == policy.KindDefault: // only the default policies differ
			from = namespace
			if !annotated {
				next = underDefault(mine, other)
			}
		case len(mine.Grants) > 0: // without grants, the own default denies everything, and stays
			next = withinDefault(other, mine.Grants)
		}
		out = append(out, next)
		if reflect.DeepEqual(next, mine) {
			o.ignore(from)
		} else {
			o.inherit(from)
			inherited = true
		}
	}
	if !inherited {
		return own.Ports
	}
	return out
}

// declaredBy returns the Server of a port or, without one, an authorization that covers it, or else its default.
func declaredBy(p policy.PortPolicy) policy.Ref {
	if p.Ref.Kind == policy.KindDefault && len(p.Grants) > 0 {
		return p.Grants[0].Ref
	}
	return p.Ref
}

// underDefault narrows a port's default policy to the clients of another one.
func underDefault(p, other policy.PortPolicy) policy.PortPolicy {
	if narrowed := intersect(p.Grants, other.Grants); !reflect.DeepEqual(narrowed, p.Grants) {
		p.Ref = other.Ref
		p.Grants = intersect(other.Grants, p.Grants)
	}
	return p
}

// withinDefault narrows the grants of a Server and its routes to the clients of a default policy.
func withinDefault(p policy.PortPolicy, limits []*policy.Grant) policy.PortPolicy {
	p.Grants = intersect(p.Grants, limits)
	p.Routes = slices.Clone(p.Routes)
	for i, r := range p.Routes {
		if r.Ref != policy.Default(policy.DefaultProbe) { // the default policy admits the pod's probes too
			narrowed := *r
			narrowed.Grants = intersect(r.Grants, limits)
			p.Routes[i] = &narrowed
		}
	}
	return p
}

// intersect narrows grants to the clients of a default policy, whose grants list no identities.
func intersect(grants, limits []*policy.Grant) (out []*policy.Grant) {
	for _, g := range grants {
		for _, limit := range limits {
			both := *g
			if limit.Clients != policy.ClientsAll && (g.Clients == policy.ClientsAll || g.Clients == policy.ClientsTLS) {
				both.Clients = limit.Clients
			}
			if len(g.Networks) == 0 {
				both.Networks = limit.Networks
			} else if len(limit.Networks) > 0 && !reflect.DeepEqual(g.Networks, limit.Networks) {
				both.Networks = linkerd.CommonSubnets(g.Networks, limit.Networks)
				if both.Networks == nil {
					continue
				}
			}
			out = append(out, &both)
		}
	}
	return out
}
