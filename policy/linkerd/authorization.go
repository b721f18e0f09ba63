package linkerd

import (
	"cmp"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/policy"
)

// Authorization is the Spec of an AuthorizationPolicy.
type Authorization struct {
	Ref policy.Ref
	// Target is zero if it could not be parsed.
	Target policy.Ref
	// Required are the authentications that must all hold.
	Required []policy.Ref
	// Invalid marks a policy that grants nothing.
	Invalid bool
}

// ServerAuthorization is the Spec of a ServerAuthorization.
type ServerAuthorization struct {
	// Server or Servers is set.
	Server  string
	Servers labels.Selector
	// Grant is nil if the object is invalid.
	Grant *policy.Grant

	terms       int  // the size of the selector Servers, for tooComplex
	clusterWide bool // it lists no networks, and so has the cluster's
}

// Selects reports whether the authorization applies to a Server of its namespace.
func (a *ServerAuthorization) Selects(s *Server) bool {
	return a.Server == s.Ref.Name || (a.Servers != nil && a.Servers.Matches(labels.Set(s.Labels)))
}

func (p *parser) authorization() *Authorization {
	var spec struct {
		Target   *reference  `json:"targetRef"`
		Required []reference `json:"requiredAuthenticationRefs"`
	}
	a := &Authorization{Ref: p.out.Ref}
	decoded := p.decode("spec", p.Spec, &spec)
	if spec.Target != nil {
		a.Target = p.target(*spec.Target)
	} else if decoded {
		p.fail("spec.targetRef", "is missing")
	}
	const field = requiredField
	if spec.Required == nil && decoded {
		p.fail(field, "is missing; use [] to admit every client")
	}
	for i, r := range spec.Required {
		if ref, ok := p.resolve(index(field, i), r, kind(KindMeshTLS), kindServiceAccount, kind(KindNetwork)); ok {
			a.Required = append(a.Required, ref)
		}
	}
	a.Invalid = len(p.out.Errors) > 0
	return a
}

// target validates an AuthorizationPolicy's targetRef. It returns the zero reference if the kind is not allowed or the
// target is in another namespace.
func (p *parser) target(r reference) policy.Ref {
	const field = "spec.targetRef"
	kinds := []policy.Ref{
		kind(KindServer), kindNamespace, kind(KindHTTPRoute),
		{Group: GatewayGroup, Kind: KindHTTPRoute}, {Group: GatewayGroup, Kind: KindGRPCRoute},
	}
	switch {
	case r.Kind == "Service":
		p.fail(field+".kind", "a Service cannot be a target, because a pod cannot tell which Service a client "+
			"called; target a Server")
		return policy.Ref{}
	case p.settings.ExtendedTargets:
		kinds = append(kinds, extendedKinds...)
	case slices.ContainsFunc(extendedKinds, func(k policy.Ref) bool { return k.Kind == r.Kind }):
		p.fail(field+".kind", "a %s can be a target only with linkerd.extendedTargets", r.Kind)
		return policy.Ref{}
	}
	ref, _ := p.resolve(field, r, kinds...)
	switch own := p.out.Ref.Namespace; {
	case r.Namespace != "":
		p.fail(field+".namespace", "is not allowed; a policy targets an object in its own namespace")
		if r.Namespace != own {
			return policy.Ref{}
		}
	case kindOf(ref) == kindNamespace && ref.Name != own:
		p.fail(field+".name", "cannot target another namespace: it is %q, and the policy is in %q", clip(ref.Name), own)
		return policy.Ref{}
	}
	return ref
}

func (p *parser) serverAuthorization() *ServerAuthorization {
	var spec struct {
		Server struct {
			Name     string                `json:"name"`
			Selector *metav1.LabelSelector `json:"selector"`
		} `json:"server"`
		Client client `json:"client"`
	}
	a := &ServerAuthorization{}
	if !p.decode("spec", p.Spec, &spec) {
		return a
	}
	switch server := spec.Server; {
	case (server.Name == "") == (server.Selector == nil):
		p.fail("spec.server", "should have either name or selector")
	case server.Selector != nil:
		a.Servers = p.selector("spec.server.selector", server.Selector)
		a.terms = len(server.Selector.MatchLabels)
		for _, e := range server.Selector.MatchExpressions {
			a.terms += max(len(e.Values), 1)
		}
	default:
		a.Server = server.Name
		p.name("spec.server.name", server.Name)
	}
	if g := p.client(&spec.Client); len(p.out.Errors) == 0 {
		a.Grant = g
		a.clusterWide = len(spec.Client.Networks) == 0
	}
	return a
}

// client is the client of a ServerAuthorization.
type client struct {
	Networks        []network `json:"networks"`
	Unauthenticated bool      `json:"unauthenticated"`
	MeshTLS         *struct {
		Unauthenticated bool     `json:"unauthenticatedTLS"`
		Identities      []string `json:"identities"`
		Accounts        []struct {
			Name      string `json:"name"`
			Namespace string `json:"namespace"`
		} `json:"serviceAccounts"`
	} `json:"meshTLS"`
}

// client turns the client of a ServerAuthorization into a grant. Without networks, it gets the cluster's.
func (p *parser) client(c *client) *policy.Grant {
	g := &policy.Grant{Ref: p.out.Ref, Networks: p.networks("spec.client.networks", c.Networks)}
	if len(c.Networks) == 0 {
		g.Networks = subnets(p.settings.ClusterNetworks)
	}
	const field = "spec.client.meshTLS"
	switch m := c.MeshTLS; {
	case c.Unauthenticated && m != nil:
		p.fail(field, "cannot be set together with unauthenticated")
	case c.Unauthenticated:
		g.Clients = policy.ClientsAll
	case m == nil:
		p.fail("spec.client", "should have meshTLS, or unauthenticated: true")
	case m.Unauthenticated == (len(m.Identities)+len(m.Accounts) > 0): // both, or neither
		p.fail(field, "should have either unauthenticatedTLS: true, or identities or serviceAccounts")
	case m.Unauthenticated:
		g.Clients = policy.ClientsTLS
	default:
		identities := p.identities(field+".identities", m.Identities)
		for i, a := range m.Accounts {
			at := index(field+".serviceAccounts", i)
			namespace := cmp.Or(a.Namespace, p.out.Ref.Namespace)
			p.name(at+".name", a.Name)
			p.namespace(at+".namespace", namespace)
			identities = append(identities, p.settings.Name(namespace, a.Name))
		}
		p.settings.admit(g, identities)
	}
	return g
}
