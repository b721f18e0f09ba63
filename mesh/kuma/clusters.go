package kuma

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// This file compiles the Mesh of one of several clusters.

// compileFor decides each external service by the cluster's own permissions, and by those of all clusters. Both must
// allow a client. The exception is another cluster's service for which this cluster has no permission: there, the
// permissions of all clusters decide alone.
func compileFor(in Input) *Mesh {
	isOwn := func(cluster string) bool { return cluster == in.Cluster || cluster == registry.Files || cluster == "" }
	var own, inherited, selectors []*registry.Object
	for _, o := range in.Objects {
		switch {
		case isOwn(o.Cluster):
			own = append(own, o)
		case o.Kind == Selectors:
			selectors = append(selectors, o)
		case !in.Isolated:
			inherited = append(inherited, o)
		}
	}
	services, permissions, conflicts := in.sift(own, inherited)
	mine := in
	all := in
	mine.Objects = slices.Concat(own, services)
	all.Objects = slices.Concat(mine.Objects, permissions, selectors)
	if slices.ContainsFunc(own, in.offered) { // its egress must know the clients of other clusters
		mine.Objects = append(mine.Objects, selectors...)
	} else {
		mine.Workloads = collect.Filter(in.Workloads, func(w Workload) bool { return isOwn(w.Cluster) })
	}
	m := compileAlike(mine)
	m.Conflicts = conflicts
	if len(services)+len(permissions) > 0 {
		m.inherit(compileAlike(all), isOwn)
	}
	return m
}

// offered reports whether an object is an external service that other clusters reach through this one's egress.
func (in *Input) offered(o *registry.Object) bool {
	s, ok := o.Value.(*externalService)
	return ok && s.Backend.Zone == in.Cluster && in.Egress != nil
}

// sift returns the external services of other clusters that do not collide with this cluster's, and their permissions
// that are not copies of this cluster's. conflicts describes the objects that collide by name or by destination, and
// differ.
func (in *Input) sift(own, inherited []*registry.Object) (services, permissions []*registry.Object, conflicts []string) {
	named := map[string]*registry.Object{}
	taken := map[string]*registry.Object{}
	for _, o := range own {
		named[o.Kind.Kind+" "+o.Name.String()] = o
		if o.Kind == ExternalServices {
			for _, name := range o.Value.(*externalService).destinations() {
				taken[name] = o
			}
		}
	}
	for _, o := range inherited {
		rival := named[o.Kind.Kind+" "+o.Name.String()]
		if rival != nil && sameValue(rival.Value, o.Value) {
			continue
		}
		if s, ok := o.Value.(*externalService); !ok {
			permissions = append(permissions, o)
		} else {
			for _, name := range s.destinations() {
				rival = cmp.Or(rival, taken[name])
			}
			if rival == nil {
				services = append(services, o)
			}
		}
		if rival != nil {
			conflicts = append(conflicts, fmt.Sprintf("%s %s of cluster %s disagrees with %s of cluster %s",
				o.Kind.Kind, o.Name, o.Cluster, rival.Name, in.Cluster))
		}
	}
	return services, permissions, conflicts
}

// sameValue compares two values of one kind, apart from their age.
func sameValue(x, y any) bool {
	switch y := y.(type) {
	case *externalService:
		sameAge := *y
		sameAge.Created = x.(*externalService).Created
		return reflect.DeepEqual(x, &sameAge)
	case *permission:
		sameAge := *y
		sameAge.Created = x.(*permission).Created
		return reflect.DeepEqual(x, &sameAge)
	case *meshPermission:
		sameAge := *y
		sameAge.Created = x.(*meshPermission).Created
		return reflect.DeepEqual(x, &sameAge)
	}
	return false
}

// inherit combines the access to each external service with that in all, which has the same services and the
// permissions of all clusters.
func (m *Mesh) inherit(all *Mesh, isOwn func(cluster string) bool) {
	m.UsesWorkloads = m.UsesWorkloads || all.UsesWorkloads
	for i, s := range m.services {
		b := &m.decided[i]
		other := all.decided[i]
		o := m.objects[s]
		switch {
		case !isOwn(o.Cluster) && (b.By == "" || b.By == forGateways): // no own permission for another cluster's service
			*b = other
		case b.By != "" && (b.By != other.By || len(b.Access) != len(other.Access)): // both decide, and differently
			b.Access = m.both(b.Access, other.Access)
			m.Inherited = append(m.Inherited, fmt.Sprintf("%s restricts the access of cluster %s to ExternalService %s",
				other.By, m.in.Cluster, o.Name))
		case b.By != other.By: // no own permission, and others cannot grant access
			m.Conflicts = append(m.Conflicts, fmt.Sprintf("%s is ignored for ExternalService %s of cluster %s",
				other.By, o.Name, m.in.Cluster))
		}
		if !isOwn(o.Cluster) {
			m.Inherited = append(m.Inherited, fmt.Sprintf("ExternalService %s of cluster %s applies in cluster %s",
				o.Name, o.Cluster, m.in.Cluster))
		}
	}
	m.Destinations = m.destinations(m.decided)
}

// both returns rules that allow only clients which both lists allow. Denials are kept whole, so if both lists alternate
// between denying and allowing, the result may deny more.
func (m *Mesh) both(own, other []mesh.AccessRule) (out []mesh.AccessRule) {
	for len(other) > 0 {
		if other[0].Deny {
			out = append(out, other[0])
			other = other[1:]
			continue
		}
		var allowed mesh.AccessRule
		for ; len(other) > 0 && !other[0].Deny; other = other[1:] {
			allowed.IDs = append(allowed.IDs, other[0].IDs...)
			allowed.Peers = append(allowed.Peers, other[0].Peers...)
			allowed.Clients = append(allowed.Clients, other[0].Clients...)
		}
		for _, r := range own {
			if !r.Deny {
				r = m.common(r, allowed)
			}
			if len(r.IDs)+len(r.Clients)+len(r.Peers)+len(r.Prefixes) > 0 {
				out = append(out, r)
			}
		}
	}
	return out
}

// common narrows an allow to the clients of another.
func (m *Mesh) common(x, y mesh.AccessRule) mesh.AccessRule {
	return mesh.AccessRule{
		By: x.By, Shadow: x.Shadow, IDs: commonIDs(x.IDs, y.IDs),
		Peers: commonIDs(slices.Concat(x.IDs, x.Peers), slices.Concat(y.IDs, y.Peers)),
		Clients: append(commonClients(x.Clients, slices.Concat(y.Clients, m.selectorsOf(y.IDs))),
			commonClients(m.selectorsOf(x.IDs), y.Clients)...),
	}
}

// commonIDs returns the intersection of two lists of SPIFFE IDs, in which one that ends with a slash is a prefix.
func commonIDs(xs, ys []string) (out []string) {
	covers := func(pattern, id string) bool {
		return pattern == id || (strings.HasSuffix(pattern, "/") && strings.HasPrefix(id, pattern))
	}
	for _, x := range xs {
		for _, y := range ys {
			if covers(x, y) {
				out = append(out, y)
			} else if covers(y, x) {
				out = append(out, x)
			}
		}
	}
	return collect.Distinct(out)
}

// selectorsOf returns the local clients that have some SPIFFE IDs.
func (m *Mesh) selectorsOf(patterns []string) (out []mesh.Selector) {
	for _, pattern := range patterns {
		path, local := strings.CutPrefix(pattern, everyone+m.in.TrustDomains[0]+"/")
		wholeDomain := local && (path == "" || path == "ns/")
		switch parts := strings.Split(path, "/"); {
		case pattern == everyone || wholeDomain:
			out = append(out, mesh.Selector{})
		case !local || parts[0] != "ns":
		case len(parts) == 3 && parts[2] == "":
			out = append(out, mesh.Selector{Namespace: parts[1]})
		case len(parts) == 4 && parts[2] == "sa":
			out = append(out, mesh.Selector{Namespace: parts[1], ServiceAccount: parts[3]})
		}
	}
	return out
}

// commonClients returns selectors of the clients that both lists select.
func commonClients(xs, ys []mesh.Selector) (out []mesh.Selector) {
	for _, x := range xs {
		for _, y := range ys {
			agree := true
			narrow := func(a, b, unset string) string {
				if a == unset {
					return b
				}
				agree = agree && (b == unset || a == b)
				return a
			}
			s := mesh.Selector{
				Cluster: narrow(x.Cluster, y.Cluster, ""), Namespace: narrow(x.Namespace, y.Namespace, ""),
				ServiceAccount: narrow(x.ServiceAccount, y.ServiceAccount, ""),
			}
			for _, labels := range []map[string]string{x.Labels, y.Labels} {
				for key, value := range labels {
					if was, set := s.Labels[key]; set {
						value = narrow(was, value, "*")
					}
					s.Labels = collect.Put(s.Labels, key, value)
				}
			}
			if agree && !slices.ContainsFunc(out, func(o mesh.Selector) bool { return reflect.DeepEqual(o, s) }) {
				out = append(out, s)
			}
		}
	}
	return out
}
