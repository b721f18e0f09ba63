package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// A waypoint's set has the policies of all its Services, and each request is decided by those of its own. A Service is
// named NAMESPACE/NAME, or serviceentry:NAMESPACE/NAME.

const serviceEntry = "serviceentry:"

// kindUnknownService is the Ref.Kind of the DENY policy that stands in for policies that cannot be determined.
const kindUnknownService = "UnknownService"

const whyUnknownService = "the policies depend on the Service, which is not given or not served by this workload"

func (r TargetRef) isService() bool {
	return r.Name != "" && (r.Kind == "Service" || r.Kind == "ServiceEntry")
}

// Service returns the name of a Service or ServiceEntry, whose namespace defaults to the given one.
func (r TargetRef) Service(namespace string) string {
	name := cmp.Or(r.Namespace, namespace) + "/" + r.Name
	if r.Kind == "ServiceEntry" {
		return serviceEntry + name
	}
	return name
}

// CheckService validates the name of a Service.
func CheckService(service string) error {
	invalid := func(s string) bool {
		return s == "" || len(s) > 253 || strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789.-") != ""
	}
	namespace, name, _ := strings.Cut(strings.TrimPrefix(service, serviceEntry), "/")
	if invalid(namespace) || invalid(name) {
		return fmt.Errorf("invalid Service %.80q; it should be NAMESPACE/NAME or %sNAMESPACE/NAME", service,
			serviceEntry)
	}
	return nil
}

// Serves reports whether the workload is a waypoint of a Service. One that has a waypoint's labels and lists no
// Services may serve any in its own namespace.
func (w *Workload) Serves(service string) bool {
	g := w.EffectiveGateway()
	switch {
	case g == nil || !g.Waypoint:
		return false
	case len(g.Services) == 0:
		return w.Labels[managedBy] == waypoints &&
			strings.HasPrefix(strings.TrimPrefix(service, serviceEntry), w.Namespace+"/")
	}
	return slices.ContainsFunc(g.Services, func(s TargetRef) bool {
		return s.isService() && s.Service(w.Namespace) == service
	})
}

// ServiceOfHost returns the waypoint's Service that a host names as NAME, NAME.NAMESPACE or NAME.NAMESPACE.svc.DOMAIN,
// or "". It is for describing requests. Enforcers must not use it, because the client chooses the host.
func (w *Workload) ServiceOfHost(host string) string {
	host, _, _ = strings.Cut(strings.ToLower(host), ":")
	labels := strings.Split(strings.TrimSuffix(host, "."), ".")
	if len(labels) == 1 {
		labels = append(labels, w.Namespace)
	}
	service := labels[1] + "/" + labels[0]
	outside := len(labels) > 2 && labels[2] != "svc"
	if outside || CheckService(service) != nil || !w.Serves(service) {
		return ""
	}
	return service
}

// limitedTo returns the Services that a policy of the set is limited to, or nil if it applies to all of the traffic.
func (s *Set) limitedTo(ref Ref, t *Target) (services []string) {
	w := &s.Workload
	for _, r := range t.Refs {
		switch {
		// the reference is to another gateway or its Services
		case !r.Reaches(w, ref.Namespace, ref.Namespace == s.Mesh.RootNamespace):
		case r.isService():
			services = append(services, r.Service(ref.Namespace))
		default: // the reference is to the gateway as a whole
			return nil
		}
	}
	if len(services) == 0 {
		return nil
	}
	// A policy that names every Service of the waypoint is not limited either.
	listed := w.EffectiveGateway().Services
	omitted := func(r TargetRef) bool { return !slices.Contains(services, r.Service(w.Namespace)) }
	if len(listed) > 0 && !slices.ContainsFunc(listed, omitted) {
		return nil
	}
	return services
}

// Services returns the sorted names of the waypoint's Services that some policy is limited to.
func (s *Set) Services() []string {
	var all []string
	for _, a := range s.Authorizations {
		all = append(all, s.limitedTo(a.Ref, &a.Target)...)
	}
	for _, r := range s.Requests {
		all = append(all, s.limitedTo(r.Ref, &r.Target)...)
	}
	return collect.Distinct(all)
}

// ForService returns the policies for requests to a Service, none of which is limited to Services any more. If the
// workload does not serve it, they deny everything.
//
// For "", an unknown Service, they allow only what every Service allows: each Service's denials apply, and its ALLOW
// policies never match. If the Services verify different tokens, everything is denied.
func (s *Set) ForService(service string) *Set {
	if service != "" && !s.Workload.Serves(service) {
		return s.closed()
	}
	if !s.Workload.IsWaypoint() {
		return s
	}
	out := *s
	out.Authorizations = nil
	out.Requests = nil
	for _, a := range s.Authorizations {
		switch only := s.limitedTo(a.Ref, &a.Target); {
		case only == nil:
			out.Authorizations = append(out.Authorizations, a)
		case service == "" || slices.Contains(only, service):
			c := *a
			c.Target.Refs = nil
			if service == "" && c.Action == Allow {
				c.Rules = nil
			}
			out.Authorizations = append(out.Authorizations, &c)
		}
	}
	for _, r := range s.Requests {
		switch only := s.limitedTo(r.Ref, &r.Target); {
		case only == nil:
			out.Requests = append(out.Requests, r)
		case service == "":
			return s.closed()
		case slices.Contains(only, service):
			c := *r
			c.Target.Refs = nil
			out.Requests = append(out.Requests, &c)
		}
	}
	return &out
}

// closed returns the set with one policy, which denies everything.
func (s *Set) closed() *Set {
	out := *s
	ref := Ref{Kind: kindUnknownService, Namespace: s.Workload.Namespace, Name: "deny"}
	out.Authorizations = []*Authorization{{Ref: ref, Action: Deny, Rules: []Rule{{}}}}
	out.Requests = nil
	return &out
}

// serviceCache holds the prepared policies of each Service.
type serviceCache struct {
	limited     []string // Set.Services
	projections sync.Map // *Effective by Service, or by one of the keys below
}

// Keys of the projections that Services share, so that callers cannot grow the cache.
const (
	anyServed   = "*"
	anyUnserved = "!"
)

// ForService returns the prepared form of Set.ForService. It returns the same pointer for each call with a Service.
// Decide and Explain call it with the query's Service, and For with none.
func (e *Effective) ForService(service string) *Effective {
	key := service
	switch _, limited := slices.BinarySearch(e.services.limited, service); {
	case limited: // the Service has policies of its own, and so its own projection
	case service != "" && !e.set.Workload.Serves(service):
		key = anyUnserved
	case len(e.services.limited) == 0: // the same policies apply to all traffic
		return e
	case service != "":
		key = anyServed
	}
	projection, ok := e.services.projections.Load(key)
	if !ok {
		x, err := NewEffective(e.set.ForService(service))
		if err != nil {
			panic("policy: " + err.Error()) // a part of a valid set is valid
		}
		projection, _ = e.services.projections.LoadOrStore(key, x)
	}
	return projection.(*Effective)
}

// explainService explains a query by its Service's policies x.
func (e *Effective) explainService(x *Effective, q Query) Trace {
	service := q.Service
	q.Service = ""
	t := x.Explain(q)
	if service != "" {
		return t
	}
	t.Problems = append(slices.Clip(t.Problems), Problem{Message: e.set.unknownService()})
	limited := map[Ref]bool{}
	for _, a := range e.set.Authorizations {
		limited[a.Ref] = a.Action == Allow && e.set.limitedTo(a.Ref, &a.Target) != nil
	}
	for i := range t.Tried {
		if limited[t.Tried[i].Policy] {
			t.Tried[i].Why = "it applies only to some Services, and the request's is not known"
		}
	}
	return t
}

// unknownService describes the effect of not knowing the Service, or returns "" if there is none.
func (s *Set) unknownService() string {
	services := s.Services()
	if len(services) == 0 {
		return ""
	}
	return fmt.Sprintf("the Service is not known, so the policies of %s can only deny", text.Phrase(len(services),
		"Service", "Services"))
}
