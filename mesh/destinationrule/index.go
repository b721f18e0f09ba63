package destinationrule

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// Limits on the rules that are copied into destinations, in bytes as sizeOf counts them. All but maxClientsBytes depend
// only on the namespace that has the rules and on the service.
const (
	maxNamespaceBytes = 2 << 20  // all rules of a namespace
	maxServiceBytes   = 64 << 10 // those of a namespace for one service
	// maxWildcardBytes limits those of them that have a wildcard and match a service of another namespace, since every
	// service may get a copy. The root namespace is exempt.
	maxWildcardBytes = 2 << 10
	// maxCopiedBytes limits a namespace's rules for another's service, times the clusters that Envoy has for it.
	maxCopiedBytes = 4 << 20
	// maxClientsBytes limits the rules of all client namespaces for one service. The largest are closed first.
	maxClientsBytes = 512 << 10
	// ruleOverhead is about the memory of an empty rule.
	ruleOverhead = 200
)

func sizeOf(r *mesh.Rule) int { return encodedSize(r) + ruleOverhead }

// Config holds the settings that decide where rules apply.
type Config struct {
	RootNamespace, ClusterDomain string
	// Scope returns the cluster whose clients use the objects of a cluster, or "" for all.
	Scope func(cluster string) string
}

// Problem is a valid rule that does not have the effect that it asks for.
type Problem struct {
	Object        *registry.Object
	Cause, Effect string
	// Closed is set if the effect is that traffic is refused.
	Closed bool
}

// Index finds the rules of a service. It is immutable.
type Index struct {
	config    Config
	groups    map[string]map[string]*group // by full host, then by namespace
	wildcards bool                         // some host starts with *
	// Problems are those that do not depend on a service.
	Problems []Problem
}

// group holds a namespace's rules for one host, in order of precedence.
type group struct {
	rules []rule
	// own are for the namespace's clients. exported are for others, and count only for its own services, unless it is
	// the root namespace.
	own, exported         []mesh.Rule
	ownSize, exportedSize int
	// largest is the encoded size of the largest TLS settings, and variants counts the rules that have TLS settings.
	largest, variants int
	// withFiles are the exported rules that are closed because they name files.
	withFiles []*registry.Object
}

// rule is a DestinationRule with its parsed spec.
type rule struct {
	*registry.Object
	*Spec
}

// NewIndex indexes objects of Kind, which are sorted by name.
func NewIndex(objects []*registry.Object, config Config) *Index {
	x := &Index{config: config, groups: map[string]map[string]*group{}}
	objects = slices.Clone(objects)
	slices.SortStableFunc(objects, func(a, b *registry.Object) int { return a.Created.Compare(b.Created) })
	used := quota.Quota[string]{Limit: quota.Cost{Bytes: maxNamespaceBytes}}
	for _, o := range objects {
		r := rule{o, o.Value.(*Spec)}
		if !used.Add(o.Namespace, quota.Cost{Bytes: encodedSize(r.Spec) + ruleOverhead}) {
			r.Spec = &Spec{Host: r.Host, HasPolicy: true, Rule: mesh.Rule{TLS: mesh.ClosedTLS()}}
			x.Problems = append(x.Problems, Problem{o, fmt.Sprintf("the namespace's rules exceed %d bytes",
				maxNamespaceBytes), "the traffic that it targets is closed", true})
		}
		// A host without a dot is the short name of a Service in the rule's namespace.
		host := r.Host
		if host != "" && host != "*" && !strings.Contains(host, ".") {
			host = x.hostOf(registry.Name{Namespace: o.Namespace, Name: host})
		}
		x.wildcards = x.wildcards || strings.HasPrefix(host, "*")
		g := cmp.Or(x.groups[host][o.Namespace], new(group))
		x.groups[host] = collect.Put(x.groups[host], o.Namespace, g)
		g.rules = append(g.rules, r)
	}
	for _, byNamespace := range x.groups {
		for namespace, g := range byNamespace {
			if len(g.rules) <= maxServiceBytes/ruleOverhead { // or it is closed anyway
				g.rules = x.merge(g.rules)
			}
			x.expand(namespace, g)
		}
	}
	return x
}

func (x *Index) hostOf(service registry.Name) string {
	return service.Name + "." + service.Namespace + ".svc." + x.config.ClusterDomain
}

// serviceOf returns the service that has a host.
func (x *Index) serviceOf(host string) (service registry.Name, ok bool) {
	short, ok := strings.CutSuffix(host, ".svc."+x.config.ClusterDomain)
	service.Name, service.Namespace, _ = strings.CutLast(short, ".")
	return service, ok
}

// merge orders the rules of a group, given oldest first, so that the first that applies to a client is the one that
// Istio's merging selects. Rules that are exported alike merge, and the oldest with a trafficPolicy decides. Of rules
// that do not merge, the newest does.
func (x *Index) merge(all []rule) (out []rule) {
	for _, r := range all {
		// alike holds if the older rule is for the same clients as r.
		alike := func(older rule) bool {
			return maps.Equal(older.Rule.Labels, r.Rule.Labels) && slices.Equal(older.ExportTo, r.ExportTo)
		}
		// within holds if the older rule has no selector, and r is exported to all the namespaces that it lists.
		within := func(older rule) bool {
			return len(older.Rule.Labels) == 0 && len(older.ExportTo) > 0 &&
				!slices.ContainsFunc(older.ExportTo, func(to string) bool {
					_, found := slices.BinarySearch(r.ExportTo, to)
					return !found
				})
		}
		i := slices.IndexFunc(out, func(o rule) bool { return o.HasPolicy && o.Cluster == r.Cluster && alike(o) })
		if i >= 0 && !isClosed(r) && !isClosed(out[i]) && !coversAll(&out[i].Rule, &r.Rule) {
			x.Problems = append(x.Problems, Problem{r.Object, "the older rule " + out[i].Object.Name.Name +
				" has a trafficPolicy for the same host and clients",
				"its TLS settings are ignored, as in Istio", false})
		}
		if len(r.Rule.Labels) > 0 || slices.ContainsFunc(out, alike) || slices.ContainsFunc(out, within) {
			out = append(out, r)
		} else {
			out = slices.Insert(out, 0, r)
		}
	}
	// Closed rules come first, then those with a trafficPolicy, then those with a selector.
	first := map[bool]int{true: -1}
	slices.SortStableFunc(out, func(a, b rule) int {
		return cmp.Or(first[isClosed(a)]-first[isClosed(b)], first[a.HasPolicy]-first[b.HasPolicy],
			first[len(a.Rule.Labels) > 0]-first[len(b.Rule.Labels) > 0])
	})
	return out
}

func isClosed(r rule) bool { return r.Rule.TLS.Mode == mesh.Closed }

// expand fills in a group's own and exported rules, which agents are sent, and their sizes.
func (x *Index) expand(namespace string, g *group) {
	root := namespace == x.config.RootNamespace
	for _, r := range g.rules {
		out := r.Rule
		private := r.private(namespace)
		if anyTLS(&out, func(t mesh.TLS) bool { return t.Mode != mesh.Auto }) {
			g.largest = max(g.largest, encodedSize(out.TLS)+encodedSize(out.Ports))
			g.variants++
		}
		out.Cluster = x.config.Scope(r.Cluster)
		out.Namespaces = r.exportedTo(namespace)
		// As in Istio, the root namespace's defaults do not override a service's rule for the clients there.
		exportedHere := out.Namespaces == nil || slices.Contains(out.Namespaces, namespace)
		if private || (!root && exportedHere) {
			own := out
			own.Namespaces = []string{namespace}
			g.own = append(g.own, own)
			g.ownSize += sizeOf(&own)
		}
		if private {
			continue
		}
		if !root && hasFiles(&out) {
			out = withoutFiles(out)
			g.withFiles = append(g.withFiles, r.Object)
		}
		g.exported = append(g.exported, out)
		g.exportedSize += sizeOf(&out)
	}
}

// Changed adds the services whose rules differ from those in another index, or reports that any service's may.
func (x *Index) Changed(before *Index, services map[registry.Name]bool) (all bool) {
	for _, index := range []*Index{x, before} {
		for host := range index.groups {
			if reflect.DeepEqual(x.groups[host], before.groups[host]) {
				continue
			}
			if host == "" || host[0] == '*' {
				return true
			}
			if service, ok := x.serviceOf(host); ok {
				services[service] = true
			}
		}
	}
	return false
}

// Demand is a rule that requires TLS for a host that no Service with addresses has, or an invalid one that may.
type Demand struct {
	*registry.Object
	Host string
	// Service is the one that would have the host, if any.
	Service registry.Name
}

// Demands returns the demands, sorted by their objects. exists reports whether a Service with addresses has a name.
func (x *Index) Demands(exists func(registry.Name) bool) (all []Demand) {
	domain := ".svc." + x.config.ClusterDomain
	for host, byNamespace := range x.groups {
		suffix, wildcard := strings.CutPrefix(host, "*")
		service, inCluster := x.serviceOf(host)
		matchesServices := wildcard && (inCluster || strings.HasSuffix(domain, suffix))
		if host == "" || matchesServices || (inCluster && exists(service)) {
			continue
		}
		if !inCluster {
			service = registry.Name{}
		}
		for _, g := range byNamespace {
			for _, r := range g.rules {
				if anyTLS(&r.Rule, restricts) {
					all = append(all, Demand{r.Object, host, service})
				}
			}
		}
	}
	slices.SortFunc(all, func(a, b Demand) int { return cmp.Or(a.Name.Compare(b.Name), cmp.Compare(a.Cluster, b.Cluster)) })
	return all
}

// Unmatched returns a problem for each valid rule that requires TLS for a host that no Service with addresses has.
func (x *Index) Unmatched(exists func(registry.Name) bool) (all []Problem) {
	for _, d := range x.Demands(exists) {
		if !d.Closed {
			all = append(all, Problem{d.Object, "spec.host: no Service with addresses has the name " + d.Host,
				"its TLS settings are not enforced", false})
		}
	}
	return all
}
