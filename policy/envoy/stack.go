package envoy

import (
	"fmt"
	"maps"
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// badCustom is the name suffix of rules that deny because their provider is unusable.
const badCustom = "-deny-due-to-bad-CUSTOM-action"

// nothingKnown is the rule that denies everything until policies are known.
const nothingKnown = "nothing-known"

// stack is what one kind of port enforces, filter by filter.
type stack struct {
	agent       AgentProvider
	custom      []custom
	jwt         *jwtv3.JwtAuthentication // nil if there is none
	audit       rules
	deny, allow rules
	repeated    int  // bytes; see maxRepeated
	decodes     bool // a rule matches a decoded form of the path
}

// custom holds the rules of one provider's policies. The provider is called for what the rules in asked match. If it is
// unusable, the rules are in denied instead.
type custom struct {
	name          string
	provider      policy.Provider
	asked, denied map[string]*rbacv3.Policy
}

// rules of one action; shadow are those of dry runs.
type rules struct {
	action         rbacv3.RBAC_Action
	active, shadow map[string]*rbacv3.Policy
	written        *anypb.Any // the encoded filter, once built
}

func (r *rules) empty() bool { return len(r.active) == 0 && len(r.shadow) == 0 }

func newStack(agent AgentProvider) stack {
	of := func(a rbacv3.RBAC_Action) rules {
		return rules{action: a, active: map[string]*rbacv3.Policy{}, shadow: map[string]*rbacv3.Policy{}}
	}
	return stack{agent: agent, audit: of(rbacv3.RBAC_LOG), deny: of(rbacv3.RBAC_DENY), allow: of(rbacv3.RBAC_ALLOW)}
}

// compile sorts the policies of a workload into the stack for HTTP or for TCP. It adds its problems to c.
func compile(e *policy.Effective, o Options, as policy.Capability, c *Config) (stack, error) {
	policies, _ := e.For(as)
	s := newStack(AgentProvider{Cluster: o.AgentCluster, Port: o.Port, Service: o.Service})
	for _, m := range matches(policies) {
		s.decodes = s.decodes || m.PathForm() != ""
		if m.Field == policy.FieldMetadata && len(m.Key) > 0 {
			s.agent.Filters = append(s.agent.Filters, m.Key[0])
		}
	}
	s.agent.Filters = collect.Distinct(s.agent.Filters)
	customs := map[string]*custom{}
	for _, p := range policies {
		if err := s.add(p, e, o, as, customs, c); err != nil {
			return stack{}, err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(customs)) {
		s.custom = append(s.custom, *customs[name])
	}
	s.addPorts(e, o.Port, as == policy.HTTP)
	if o.PeerInRBAC {
		maps.Copy(s.deny.active, strict(e.Set().Peer, o.Port))
	}
	if o.BehindZtunnel {
		s.behindZtunnel()
	}
	if as == policy.HTTP && len(e.Set().Requests) > 0 {
		s.jwt = JWTFilter(e.Set().Requests)
	}
	return s, nil
}

// behindZtunnel makes all rules take the caller from ztunnel's PROXY header, in place of the connection.
func (s *stack) behindZtunnel() {
	s.agent.BehindZtunnel = true
	all := []map[string]*rbacv3.Policy{s.audit.active, s.deny.active, s.deny.shadow, s.allow.active, s.allow.shadow}
	for _, c := range s.custom {
		all = append(all, c.asked, c.denied)
	}
	for _, policies := range all {
		for _, p := range policies {
			adaptToState(waypointCaller, p.Principals...)
		}
	}
}

// matches returns every match of the policies.
func matches(policies []*policy.Enforced) (all []policy.Match) {
	for _, p := range policies {
		for _, r := range p.Rules {
			all = append(all, r.AllMatches()...)
		}
	}
	return all
}

// add adds a policy's rules to the filter of its action. Those of a CUSTOM policy go into customs, by provider.
func (s *stack) add(
	p *policy.Enforced, e *policy.Effective, o Options, as policy.Capability, customs map[string]*custom, c *Config,
) error {
	w := writer{port: o.Port, direct: e.Set().Workload.Edge().Direct()}
	dry := p.DryRun && p.Broken == ""
	if p.Broken == "" && p.Authorization.Action == policy.Custom {
		if dry {
			c.problem(p, "metadata.annotations",
				"a CUSTOM dry run does not call the provider: Envoy could not ignore its answer")
			return nil
		}
		cu := customs[p.Provider]
		if cu == nil {
			cu = &custom{name: p.Provider, provider: e.Set().Mesh.Providers[p.Provider],
				asked: map[string]*rbacv3.Policy{}, denied: map[string]*rbacv3.Policy{}}
			customs[p.Provider] = cu
		}
		w.prefix = PolicyPrefix(p.Provider)
		if p.Action == policy.Custom {
			err := ExtAuthzCheck(cu.provider, o.AgentCluster, as == policy.HTTP)
			if err == nil {
				return w.addRules(cu.asked, p)
			}
			c.problem(p, "spec.provider.name", fmt.Sprintf("%v: requests that match the policy are denied", err))
		}
		w.suffix = badCustom
		return w.addRules(cu.denied, p)
	}
	into := &s.deny
	switch p.Action {
	case policy.Allow:
		into = &s.allow
	case policy.Audit:
		into = &s.audit
		if dry {
			c.problem(p, "metadata.annotations", "an AUDIT dry run has no effect, because AUDIT decides nothing")
			return nil
		}
	}
	if dry {
		return w.addRules(into.shadow, p)
	}
	return w.addRules(into.active, p)
}

func (c *Config) problem(p *policy.Enforced, field, message string) {
	x := policy.Problem{Field: p.Ref.String() + ": " + field, Message: message}
	c.Problems = collect.AppendNew(c.Problems, x)
}

// strict returns the rules that deny peers without an identity on the ports that are STRICT. only is Options.Port: if
// it is set, that port's mode applies to all traffic.
func strict(modes policy.PeerModes, only uint16) map[string]*rbacv3.Policy {
	out := map[string]*rbacv3.Policy{}
	add := func(ref *policy.Ref, what string, on *rbacv3.Permission) {
		if ref == nil {
			ref = &policy.Ref{Kind: "PeerAuthentication"}
		}
		name := fmt.Sprintf("ns[%s]-peerauthentication[%s]-strict%s", ref.Namespace, ref.Name, what)
		out[name] = rbacPolicy(on, notID(identity()))
	}
	otherPorts := anyPermission(true)
	if only != 0 {
		if mode, ref := modes.At(only); mode == policy.Strict {
			add(ref, "", otherPorts)
		}
		return out
	}
	var others []*rbacv3.Permission
	for _, port := range slices.Sorted(maps.Keys(modes.Ports)) {
		on := &rbacv3.Permission{Rule: &rbacv3.Permission_DestinationPort{DestinationPort: uint32(port)}}
		others = append(others, on)
		if modes.Ports[port] == policy.Strict {
			add(modes.PortsFrom, fmt.Sprintf("-port[%d]", port), on)
		}
	}
	if len(others) > 0 {
		otherPorts = notRule(anyRule(others))
	}
	if modes.Mode == policy.Strict {
		add(modes.From, "", otherPorts)
	}
	return out
}

// identity matches a peer whose certificate has a SPIFFE ID. TLS without one is not an identity.
func identity() *rbacv3.Principal { return authenticated(prefix(scheme)) }

// clusters returns the clusters of the providers in use, sorted by name.
func clusters(e *policy.Effective) ([]*clusterv3.Cluster, error) {
	set := e.Set()
	byName := map[string]*clusterv3.Cluster{}
	for _, a := range set.Authorizations {
		p, ok := set.Mesh.Providers[a.Provider]
		if a.Action != policy.Custom || !ok || p.Type == "agent" || ExtAuthzCheck(p, "", true) != nil {
			continue
		}
		c, err := ProviderCluster(p)
		if err != nil {
			return nil, err
		}
		byName[c.Name] = c
	}
	out := make([]*clusterv3.Cluster, 0, len(byName))
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		out = append(out, byName[name])
	}
	return out, nil
}
