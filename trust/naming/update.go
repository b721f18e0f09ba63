package naming

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// setService adds or updates a Service.
func (sp *space) setService(o *Service) {
	old := sp.services[o.Name]
	if old != nil {
		old.epoch = sp.cluster.epoch
		if *old.object.(*Service) == *o {
			return
		}
		sp.remove(old)
	}
	s := &source{kind: KindService, space: sp, name: o.Name, live: true, object: o, epoch: sp.cluster.epoch}
	service := sp.name + "/" + o.Name
	if err := CheckName(service); err != nil {
		return // the API server rejects such names
	}
	s.targets = []*serviceState{sp.cluster.engine.service(service)}
	if !o.External {
		ids, problems := accountsOf(sp.cluster.domain, sp.name, "annotation alpha.istio.io/kubernetes-serviceaccounts", list(o.Accounts))
		more, others := canonical("annotation alpha.istio.io/canonical-serviceaccounts", list(o.IDs))
		s.fixed = append(ids, more...)
		s.qualified = more
		s.problems = append(problems, others...)
		s.selector = o.Selector.split()
	} else if o.Accounts != "" || o.IDs != "" {
		s.problems = []string{
			"annotations are ignored on a Service of type ExternalName; use a naming rule in the server config",
		}
	}
	sp.services[o.Name] = s
	s.admitFixed()
	s.register()
	s.selects()
	sp.updateSlices(o.Name)
}

// setSlice adds or updates an EndpointSlice. Most updates concern readiness, which changes no identity.
func (sp *space) setSlice(o *Slice) {
	old := sp.slices[o.Name]
	if old != nil {
		old.epoch = sp.cluster.epoch
		previous := old.object.(*Slice)
		samePods := slices.EqualFunc(old.refs, o.Pods, ref.is) && slices.Equal(previous.Endpoints, o.Endpoints)
		if previous.Service == o.Service && len(old.problems) == 0 && samePods {
			return
		}
		sp.remove(old)
	}
	service := sp.name + "/" + o.Service
	if CheckName(service) != nil {
		return // it belongs to no Service
	}
	own := o.Pods
	inOtherNamespace := func(p PodRef) bool { return p.Namespace != "" && p.Namespace != sp.name }
	others := collect.Count(o.Pods, inOtherNamespace)
	if others > 0 {
		own = slices.DeleteFunc(slices.Clone(o.Pods), inOtherNamespace)
	}
	kept := &Slice{Service: o.Service, Endpoints: o.Endpoints}
	s := &source{kind: KindSlice, space: sp, name: o.Name, object: kept, epoch: sp.cluster.epoch}
	if others > 0 {
		s.problems = []string{fmt.Sprintf(
			"ignoring %s of pods in other namespaces; they may serve only a Service without a selector",
			text.Count(others, "endpoint"))}
	}
	s.targets = []*serviceState{sp.cluster.engine.service(service)}
	sp.slices[o.Name] = s
	sp.backends[o.Service] = append(sp.backends[o.Service], s)
	s.register()
	sp.refer(s, own)
	sp.updateSlices(o.Service)
}

// setEntry adds or updates a ServiceEntry.
func (sp *space) setEntry(o *Entry) {
	old := sp.entries[o.Name]
	if old != nil {
		old.epoch = sp.cluster.epoch
		if o.Problem != "" { // the last valid version stays in effect
			old.problems = []string{o.Problem}
			old.broken = true
			return
		}
		if !old.broken && sameEntry(old.object.(*Entry), o) {
			return
		}
		sp.remove(old)
	}
	s := &source{kind: KindEntry, space: sp, name: o.Name, live: true, object: o, epoch: sp.cluster.epoch, selector: o.Selector.split()}
	sp.entries[o.Name] = s
	if o.Problem != "" {
		s.problems = []string{o.Problem}
		return
	}
	if !s.admit(hostLinks * min(len(o.Hosts), MaxHosts)) {
		return
	}
	for i, host := range o.Hosts {
		if i == MaxHosts {
			s.problem("hosts: more than %d entries; the rest are ignored", MaxHosts)
			break
		}
		sp.target(s, host, fmt.Sprintf("hosts[%d]", i))
	}
	if o.Note != "" {
		s.problem("%s", o.Note)
	}
	ids, problems := canonical("subjectAltNames", o.IDs)
	more, others := accountsOf(sp.cluster.domain, sp.name, "endpoints' serviceAccount", o.Accounts)
	s.fixed = append(slices.Clip(ids), more...)
	s.qualified = ids
	s.problems = append(append(s.problems, problems...), others...)
	s.admitFixed()
	s.register()
	s.selects()
}

func sameEntry(a, b *Entry) bool {
	return a.Problem == b.Problem && a.Note == b.Note && a.Selector == b.Selector && slices.Equal(a.Hosts, b.Hosts) && slices.Equal(a.IDs, b.IDs) && slices.Equal(a.Accounts, b.Accounts)
}

// problem records a problem of the source, up to maxProblems.
func (s *source) problem(format string, args ...any) {
	if len(s.problems) < maxProblems {
		s.problems = append(s.problems, fmt.Sprintf(format, args...))
	}
}

// target resolves a ServiceEntry host: to a cluster Service if it is that Service's FQDN, otherwise to a service in the
// entry's own namespace.
func (sp *space) target(s *source, host, field string) {
	e := sp.cluster.engine
	host = strings.ToLower(host)
	service, owner := serviceOf(host, sp.name, e.config.ClusterDomain)
	if !strings.Contains(host, ".") {
		s.problem("%s: %.80q must be a fully qualified DNS name", field, host)
		return
	}
	if err := CheckName(service); err != nil {
		s.problem("%s: %v", field, err)
		return
	}
	t := e.service(service)
	switch {
	case slices.Contains(s.targets, t) || slices.Contains(s.refused, t): // the host is a duplicate
	case owner != sp.name && sp.name != e.config.RootNamespace:
		s.refused = append(s.refused, t)
		s.problem("%s: %s belongs to namespace %s; an object in namespace %s cannot assign identities to another "+
			"namespace's service", field, service, owner, sp.name)
	default:
		s.targets = append(s.targets, t)
	}
}

// serviceOf returns the service that a host refers to from a namespace, and the namespace that owns it. cart.shop.svc
// and cart.shop.svc.cluster.local are shop/cart. Any other host is NAMESPACE/HOST.
func serviceOf(host, namespace, clusterDomain string) (service, owner string) {
	rest, ok := strings.CutSuffix(host, ".svc."+clusterDomain)
	if !ok {
		rest, ok = strings.CutSuffix(host, ".svc")
	}
	if ok {
		if name, ns, two := strings.Cut(rest, "."); two {
			return ns + "/" + name, ns
		}
	}
	return namespace + "/" + host, namespace
}
