package linkerd

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"net/netip"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/policy"
)

// Controller is the controllerName of a route's status for a Server parent.
const Controller = "linkerd.io/policy-controller"

// Route is the Spec of an HTTPRoute or a GRPCRoute.
type Route struct {
	policy.Route
	Created time.Time
	Parents []Parent
	// Broken is set for an invalid route, so that no request matches any route on its Servers.
	Broken string
}

// Parent is a Server in the route's namespace.
type Parent struct {
	Index  int // in spec.parentRefs
	Server string
	// Accepted is whether the status accepts the route for this Server. A route that was never stored by an API
	// server needs no status.
	Accepted bool
}

type parentRef struct {
	reference
	Port        *int   `json:"port"`
	SectionName string `json:"sectionName"`
}

// isServer reports whether a parent is meant as a Server, even if its group is missing or mistyped.
func (r *parentRef) isServer() bool {
	return strings.EqualFold(r.Kind, KindServer) &&
		(r.Group == "" || strings.Contains(strings.ToLower(r.Group), "linkerd"))
}

func hasServerParent(data []byte) bool {
	var o struct {
		Spec struct{ ParentRefs []parentRef }
	}
	_ = jsonv1.Unmarshal(data, &o) // whatever can be read of an invalid route
	return slices.ContainsFunc(o.Spec.ParentRefs, func(r parentRef) bool { return r.isServer() })
}

// onlyParents reduces the spec of an oversized object to its parentRefs, so that a route still closes its Servers.
func onlyParents(spec jsontext.Value) jsontext.Value {
	var kept struct {
		Parents jsonv1.RawMessage `json:"parentRefs"`
	}
	if _ = jsonv1.Unmarshal(spec, &kept); kept.Parents == nil {
		return nil
	}
	data, _ := jsonv1.Marshal(kept) // it was decoded from JSON
	return data
}

// routeRule lists the fields for outbound traffic too, so that a mistyped "matches" is an error and not a rule that
// matches everything.
type routeRule struct {
	Matches []jsontext.Value `json:"matches"`
	Filters []filter         `json:"filters"`

	Name               jsontext.Value `json:"name"`
	BackendRefs        jsontext.Value `json:"backendRefs"`
	Timeouts           jsontext.Value `json:"timeouts"`
	Retry              jsontext.Value `json:"retry"`
	SessionPersistence jsontext.Value `json:"sessionPersistence"`
}

// Limits of the Gateway API, except that it allows fewer rules.
const (
	maxHosts   = 16
	maxParents = 32
	maxMatches = 1024 // per route
)

func (p *parser) route() *Route {
	var spec struct {
		Parents  []parentRef    `json:"parentRefs"`
		Hosts    []string       `json:"hostnames"`
		Rules    []routeRule    `json:"rules"`
		Gateways jsontext.Value `json:"useDefaultGateways"`
	}
	p.decode("spec", p.Spec, &spec)
	r := &Route{Route: policy.Route{Ref: p.out.Ref, Hosts: spec.Hosts}, Created: p.created}
	r.Parents = p.parents(spec.Parents)
	if len(spec.Hosts) > maxHosts {
		p.fail("spec.hostnames", "has %d entries; at most %d are allowed", len(spec.Hosts), maxHosts)
	}
	for i, h := range spec.Hosts {
		if _, err := netip.ParseAddr(h); err == nil ||
			len(validation.IsDNS1123Subdomain(strings.TrimPrefix(h, "*."))) > 0 {
			p.fail(index("spec.hostnames", i),
				"invalid host %q; it should be a lower-case DNS name with an optional leading \"*.\"", clip(h))
		}
	}
	if spec.Rules == nil && p.out.Ref.Kind == KindHTTPRoute { // the CRD's default
		spec.Rules = []routeRule{{}}
	}
	matches := 0
	for i, rule := range spec.Rules {
		if matches += max(len(rule.Matches), 1); matches > maxMatches {
			p.fail("spec.rules", "has more than %d matches", maxMatches)
			break
		}
		r.Rules = append(r.Rules, p.rule(index("spec.rules", i), &rule))
	}
	r.Broken = p.broken()
	if r.Broken != "" {
		r.Hosts = nil
		r.Rules = nil
	}
	for _, why := range r.EnvoyProblems() {
		if why != policy.WhyLinkerdOnly { // the filter has its own warning
			p.warn("spec.rules", "%s; Envoy denies the requests that meet the match's other conditions", why)
		}
	}
	return r
}

// parents returns the route's parents that are whole Servers of its own namespace. It skips other kinds of parents.
func (p *parser) parents(refs []parentRef) (out []Parent) {
	tooMany := len(refs) > maxParents
	if tooMany {
		p.fail("spec.parentRefs", "has %d entries; at most %d are allowed", len(refs), maxParents)
	}
	for i, r := range refs {
		field := index("spec.parentRefs", i)
		switch {
		case !r.isServer():
		case r.Namespace != "" && r.Namespace != p.out.Ref.Namespace:
			p.warn(field+".namespace", "ignored: a route attaches only to Servers in its own namespace")
		case r.Port != nil || r.SectionName != "":
			p.warn(field, "ignored: a reference to a Server cannot have a port or sectionName")
		default:
			if r.Group == "" && p.out.Ref.Group == Group { // the CRD's default
				r.Group = Group
			}
			p.resolve(field, r.reference, kind(KindServer))
			out = append(out, Parent{Index: i, Server: r.Name, Accepted: !tooMany && p.accepted(r.Name)})
		}
	}
	return out
}

// accepted reports whether the route's status accepts it for a Server. If the status says nothing about that Server,
// only a route without a UID is accepted, which comes from a file.
func (p *parser) accepted(server string) bool {
	var status struct {
		Parents []struct {
			ParentRef      parentRef
			ControllerName string
			Conditions     []struct{ Type, Status string }
		}
	}
	_ = jsonv1.Unmarshal(p.Status, &status) // an unreadable status accepts nothing
	for _, s := range status.Parents {
		r := &s.ParentRef
		otherServer := !r.isServer() || r.Name != server
		partOfServer := r.Port != nil || r.SectionName != ""
		otherNamespace := r.Namespace != "" && r.Namespace != p.out.Ref.Namespace
		if s.ControllerName != Controller || otherServer || partOfServer || otherNamespace {
			continue
		}
		for _, c := range s.Conditions {
			if c.Type == "Accepted" {
				return c.Status == "True"
			}
		}
	}
	return p.Metadata.UID == ""
}

func (p *parser) rule(field string, r *routeRule) (out policy.RouteRule) {
	for i, data := range r.Matches {
		read := p.httpMatch
		if p.out.Ref.Kind == KindGRPCRoute {
			read = p.grpcMatch
		}
		out.Matches = append(out.Matches, read(index(field+".matches", i), data))
	}
	for i := range r.Filters {
		if f, ok := p.filter(index(field+".filters", i), &r.Filters[i]); ok {
			out.Filters = append(out.Filters, f)
			out.LinkerdOnly = out.LinkerdOnly || restricts(f)
		}
	}
	return out
}
