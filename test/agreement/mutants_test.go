package agreement_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	extauthzv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_authz/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	uritemplatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/path/match/uri_template/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/policy/ztunnel"
	"github.com/chancery-project/chancery/test/process"
)

// mutant is the production compiler with one injected fault, made by changing its input or its output.
type mutant struct {
	name    string
	on      policy.Capability
	input   func(*policy.Set)
	output  func(proto.Message)   // applied to each message in a listener
	ztunnel func(*ztunnel.Config) // applied to ztunnel's config
}

// TestMutantsOfTheCompiler checks that the generated cases detect every fault injected into the compiler.
func TestMutantsOfTheCompiler(t *testing.T) {
	if !process.Full() {
		t.Skip("takes half a minute of processor time; set CHANCERY_FULL=1")
	}
	caught := 0
	all := mutants()
	names := map[string]bool{}
	for _, m := range all {
		if names[m.name] {
			t.Fatalf("two mutants are named %q", m.name)
		}
		names[m.name] = true
		where, err := m.caught(cases(t, m.on))
		switch {
		case err != nil:
			t.Errorf("mutant %q: %v", m.name, err)
		case where == "":
			t.Errorf("mutant %q is not caught: no pair differs on %s", m.name, m.on)
		default:
			caught++
			fmt.Printf("  mutant %q: caught by %s\n", m.name, where)
		}
	}
	fmt.Printf("mutants caught: %d of %d\n", caught, len(all))
	if len(all) < 20 {
		t.Errorf("%d mutants; there should be 20 at least", len(all))
	}
}

// caught names the first case and query on which the mutant disagrees with Decide, or returns "" if there is none.
func (m mutant) caught(all []policytest.Case) (string, error) {
	of := envoyBackend(envoy.ProtocolHTTP, m.change)
	switch m.on {
	case policy.TCP:
		of = envoyBackend(envoy.ProtocolTCP, m.change)
	case policy.Ztunnel:
		of = ztunnelBackend(m.ztunnel)
	}
	for _, c := range all {
		e, err := policy.NewEffective(c.Set)
		if err != nil {
			return "", err
		}
		wrong := e
		if m.input != nil {
			set, err := clone(c.Set)
			if err != nil {
				return "", err
			}
			m.input(set)
			if wrong, err = policy.NewEffective(set); err != nil {
				return "", fmt.Errorf("%s: %w", c.Name, err)
			}
		}
		answer, err := of(wrong)
		if err != nil {
			return "", err
		}
		for i, q := range c.Queries {
			got, err := answer(q)
			if err != nil {
				return "", fmt.Errorf("%s: %w", c.Name, err)
			}
			if got != decided(e, q) {
				return fmt.Sprintf("%s, query %d", c.Name, i), nil
			}
		}
	}
	return "", nil
}

func clone(s *policy.Set) (*policy.Set, error) {
	data, err := s.Encode()
	if err != nil {
		return nil, err
	}
	return policy.DecodeSet(data)
}

// change applies the mutation to each message in a listener, including those packed in an Any.
func (m mutant) change(l *listenerv3.Listener) error {
	if m.output == nil {
		return nil
	}
	return walk(l, m.output)
}

func walk(m proto.Message, f func(proto.Message)) error {
	if a, ok := m.(*anypb.Any); ok {
		in, err := a.UnmarshalNew()
		if err != nil {
			return err
		}
		if err := walk(in, f); err != nil {
			return err
		}
		return a.MarshalFrom(in)
	}
	f(m)
	var failed error
	each := func(v protoreflect.Value) {
		if err := walk(v.Message().Interface(), f); err != nil {
			failed = err
		}
	}
	m.ProtoReflect().Range(func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case fd.IsMap() && fd.MapValue().Message() != nil:
			v.Map().Range(func(_ protoreflect.MapKey, v protoreflect.Value) bool { each(v); return true })
		case fd.IsList() && fd.Message() != nil:
			for i := range v.List().Len() {
				each(v.List().Get(i))
			}
		case !fd.IsMap() && !fd.IsList() && fd.Message() != nil:
			each(v)
		}
		return failed == nil
	})
	return failed
}

// on returns a mutation that applies f to messages of type M.
func on[M proto.Message](f func(M)) func(proto.Message) {
	return func(m proto.Message) {
		if m, ok := m.(M); ok {
			f(m)
		}
	}
}

// policies returns a mutation that applies f to each policy. The functions rules, matches and values are analogous.
func policies(f func(*policy.Authorization)) func(*policy.Set) {
	return func(s *policy.Set) {
		for _, a := range s.Authorizations {
			f(a)
		}
	}
}

func rules(f func(*policy.Authorization, *policy.Rule)) func(*policy.Set) {
	return policies(func(a *policy.Authorization) {
		for i := range a.Rules {
			f(a, &a.Rules[i])
		}
	})
}

// matches applies f to each match, and removes those for which it returns false.
func matches(f func(policy.Action, *policy.Match) bool) func(*policy.Set) {
	return rules(func(a *policy.Authorization, r *policy.Rule) {
		drop := func(c policy.Clause) (kept policy.Clause) {
			for _, m := range c {
				if f(a.Action, &m) {
					kept = append(kept, m)
				}
			}
			return kept
		}
		for i := range r.From {
			r.From[i] = drop(r.From[i])
		}
		for i := range r.To {
			r.To[i] = drop(r.To[i])
		}
		empty := func(c policy.Clause) bool { return len(c) == 0 }
		r.From = slices.DeleteFunc(r.From, empty)
		r.To = slices.DeleteFunc(r.To, empty)
		r.When = drop(r.When)
	})
}

func values(f func(policy.Field, *policy.Value)) func(*policy.Set) {
	return matches(func(_ policy.Action, m *policy.Match) bool {
		for _, list := range [][]policy.Value{m.Values, m.Not} {
			for i := range list {
				f(m.Field, &list[i])
			}
		}
		return true
	})
}

func without(drop func(*policy.Authorization) bool) func(*policy.Set) {
	return func(s *policy.Set) { s.Authorizations = slices.DeleteFunc(s.Authorizations, drop) }
}

func oneDomain(s *policy.Set) { s.Mesh.TrustDomains = s.Mesh.TrustDomains[:1] }

func permissive(s *policy.Set) { s.Peer = policy.PeerModes{Mode: policy.Permissive} }

// expressions returns a mutation that rewrites the pattern of each regex matcher.
func expressions(old, replacement string) func(proto.Message) {
	re := regexp.MustCompile(old)
	return on(func(m *matcherv3.RegexMatcher) { m.Regex = re.ReplaceAllString(m.Regex, replacement) })
}

func mutants() []mutant {
	return slices.Concat(mutantsOfRules(), mutantsOfSets(), mutantsOfText(), mutantsOfTrees(), mutantsOfFilters(), mutantsOfTCP(), mutantsOfZtunnel())
}

func mutantsOfRules() []mutant {
	input := func(name string, f func(*policy.Set)) mutant { return mutant{name: name, on: policy.HTTP, input: f} }
	exact := func(kind string) func(policy.Field, *policy.Value) {
		return func(_ policy.Field, v *policy.Value) {
			if v.Type == kind {
				v.Type = policy.Exact
			}
		}
	}
	return []mutant{
		input("a prefix is an exact value", values(exact(policy.Prefix))),
		input("a suffix is an exact value", values(exact(policy.Suffix))),
		input("a template is an exact path", values(exact(policy.Template))),
		input("presence is no match", matches(func(_ policy.Action, m *policy.Match) bool {
			return !slices.ContainsFunc(m.Values, func(v policy.Value) bool { return v.Type == policy.Present })
		})),
		input("negations are dropped", matches(func(_ policy.Action, m *policy.Match) bool {
			m.Not = nil
			return len(m.Values) > 0
		})),
		input("negations are values", matches(func(_ policy.Action, m *policy.Match) bool {
			m.Values = append(m.Values, m.Not...)
			m.Not = nil
			return true
		})),
		input("only the first value counts", matches(func(_ policy.Action, m *policy.Match) bool {
			m.Values = m.Values[:min(1, len(m.Values))]
			m.Not = m.Not[:min(1, len(m.Not))]
			return true
		})),
		input("only the first rule counts", policies(func(a *policy.Authorization) { a.Rules = a.Rules[:min(1, len(a.Rules))] })),
		input("only the first source of a rule counts", rules(func(_ *policy.Authorization, r *policy.Rule) { r.From = r.From[:min(1, len(r.From))] })),
		input("only the first operation of a rule counts", rules(func(_ *policy.Authorization, r *policy.Rule) { r.To = r.To[:min(1, len(r.To))] })),
		input("conditions are dropped", rules(func(_ *policy.Authorization, r *policy.Rule) { r.When = nil })),
		input("the address of the peer is that of the client", matches(func(_ policy.Action, m *policy.Match) bool {
			if m.Field == policy.FieldSourceIP {
				m.Field = policy.FieldRemoteIP
			}
			return true
		})),
		input("the audience is the presenter", matches(func(_ policy.Action, m *policy.Match) bool {
			if m.Field == policy.FieldAudience {
				m.Field = policy.FieldPresenter
			}
			return true
		})),
	}
}

func mutantsOfSets() []mutant {
	input := func(name string, f func(*policy.Set)) mutant { return mutant{name: name, on: policy.HTTP, input: f} }
	return []mutant{
		input("DENY is left out", without(func(a *policy.Authorization) bool { return a.Action == policy.Deny })),
		input("CUSTOM is left out", without(func(a *policy.Authorization) bool { return a.Action == policy.Custom })),
		input("a broken policy is left out", without(func(a *policy.Authorization) bool { return a.Broken != "" })),
		input("an ALLOW policy without rules is left out", without(func(a *policy.Authorization) bool { return len(a.Rules) == 0 && a.Broken == "" })),
		input("AUDIT denies", policies(func(a *policy.Authorization) {
			if a.Action == policy.Audit {
				a.Action = policy.Deny
			}
		})),
		input("a dry run is none", policies(func(a *policy.Authorization) { a.DryRun = false })),
		input("aliases of the trust domain are not ours", oneDomain),
		input("STRICT is PERMISSIVE", permissive),
		input("modes of ports do not count", func(s *policy.Set) { s.Peer.Ports = nil }),
		input("paths are not normalised", func(s *policy.Set) { s.Mesh.Paths = policy.PathNone }),
		input("slashes are not merged", func(s *policy.Set) {
			if s.Mesh.Paths != policy.PathNone {
				s.Mesh.Paths = policy.PathBase
			}
		}),
		input("tokens for others are taken", func(s *policy.Set) {
			for _, r := range s.Requests {
				for i := range r.Rules {
					r.Rules[i].Audiences = nil
				}
			}
		}),
		input("one issuer is forgotten", func(s *policy.Set) { s.Requests = s.Requests[:min(1, len(s.Requests))] }),
		input("a provider that is not valid is asked", func(s *policy.Set) { s.Mesh.Providers["invalid"] = s.Mesh.Providers["asks"] }),
		input("several providers are asked where only one may be", func(s *policy.Set) { s.Mesh.SeveralProviders = true }),
	}
}

func mutantsOfText() []mutant {
	output := func(name string, f func(proto.Message)) mutant { return mutant{name: name, on: policy.HTTP, output: f} }
	return []mutant{
		output("hosts are compared with regard to case", on(func(m *matcherv3.StringMatcher) { m.IgnoreCase = false })),
		output("a namespace is a prefix", expressions(`^(\.\*/ns/.*)/\.\*$`, `${1}.*`)),
		output("a service account is one of any namespace", expressions(`/ns/[a-z-]+/\(`, `/ns/.+/(`)),
		output("a service account is a prefix", expressions(`\(/\.\+\)\?$`, `.*`)),
		output("a trust domain is a prefix", on(func(m *matcherv3.StringMatcher) {
			if p, ok := m.MatchPattern.(*matcherv3.StringMatcher_Prefix); ok && strings.HasPrefix(p.Prefix, "spiffe://") && strings.Count(p.Prefix, "/") == 3 {
				p.Prefix = strings.TrimSuffix(p.Prefix, "/")
			}
		})),
		output("** of a template is *", on(func(m *uritemplatev3.UriTemplateMatchConfig) {
			m.PathTemplate = strings.ReplaceAll(m.PathTemplate, "**", "*")
		})),
		output("networks are one bit wider", on(func(m *corev3.CidrRange) {
			if n := m.GetPrefixLen().GetValue(); n > 0 {
				m.PrefixLen = wrapperspb.UInt32(n - 1)
			}
		})),
		output("claims that are lists are not looked into", on(func(m *matcherv3.ValueMatcher) {
			if m.GetListMatch() != nil {
				m.MatchPattern = &matcherv3.ValueMatcher_BoolMatch{BoolMatch: true}
			}
		})),
		output("a claim within a claim is looked for at the top", on(func(m *matcherv3.MetadataMatcher) {
			if len(m.Path) > 2 {
				m.Path = append(m.Path[:1:1], m.Path[2:]...)
			}
		})),
		output("the subject of a request's principal may be any", on(func(m *matcherv3.MetadataMatcher) {
			if len(m.Path) == 2 && m.Path[1].GetKey() == "sub" {
				m.Value = &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_PresentMatch{PresentMatch: true}}
			}
		})),
	}
}

func mutantsOfTrees() []mutant {
	output := func(name string, f func(proto.Message)) mutant { return mutant{name: name, on: policy.HTTP, output: f} }
	return []mutant{
		output("one field of a source is enough", on(func(m *rbacv3.Principal) {
			if and := m.GetAndIds(); and != nil {
				m.Identifier = &rbacv3.Principal_OrIds{OrIds: and}
			}
		})),
		output("all values of a source must fit", on(func(m *rbacv3.Principal) {
			if or := m.GetOrIds(); or != nil {
				m.Identifier = &rbacv3.Principal_AndIds{AndIds: or}
			}
		})),
		output("one field of an operation is enough", on(func(m *rbacv3.Permission) {
			if and := m.GetAndRules(); and != nil {
				m.Rule = &rbacv3.Permission_OrRules{OrRules: and}
			}
		})),
		output("all values of an operation must fit", on(func(m *rbacv3.Permission) {
			if or := m.GetOrRules(); or != nil {
				m.Rule = &rbacv3.Permission_AndRules{AndRules: or}
			}
		})),
		output("rules of one policy have one name", on(func(m *rbacv3.RBAC) {
			policies := map[string]*rbacv3.Policy{}
			for name, p := range m.Policies {
				base, _, _ := strings.Cut(name, "-rule")
				if old := policies[base]; old == nil || !strings.Contains(name, "[0]") {
					policies[base] = p
				}
			}
			m.Policies = policies
		})),
		output("DENY only logs", on(func(m *httprbacv3.RBAC) {
			if m.Rules.GetAction() == rbacv3.RBAC_DENY {
				m.Rules.Action = rbacv3.RBAC_LOG
			}
		})),
		output("shadow rules act", on(func(m *httprbacv3.RBAC) {
			if m.Rules == nil && m.ShadowRules != nil {
				m.Rules = m.ShadowRules
			}
		})),
	}
}

func mutantsOfFilters() []mutant {
	output := func(name string, f func(proto.Message)) mutant { return mutant{name: name, on: policy.HTTP, output: f} }
	filters := func(f func([]*hcmv3.HttpFilter) []*hcmv3.HttpFilter) func(proto.Message) {
		return on(func(m *hcmv3.HttpConnectionManager) { m.HttpFilters = f(m.HttpFilters) })
	}
	is := func(f *hcmv3.HttpFilter, m proto.Message) bool { return f.GetTypedConfig().MessageIs(m) }
	return []mutant{
		output("tokens are verified after the policies", filters(func(of []*hcmv3.HttpFilter) []*hcmv3.HttpFilter {
			slices.SortStableFunc(of, func(a, b *hcmv3.HttpFilter) int {
				last := func(f *hcmv3.HttpFilter) int {
					if is(f, &jwtv3.JwtAuthentication{}) {
						return 1
					}
					return 0
				}
				return last(a) - last(b)
			})
			return of
		})),
		output("the last filter is left out", filters(func(of []*hcmv3.HttpFilter) []*hcmv3.HttpFilter {
			return append(of[:max(0, len(of)-2)], of[len(of)-1:]...) // the router stays
		})),
		output("bad tokens are taken", on(func(m *jwtv3.JwtAuthentication) { m.Rules = nil })),
		output("an optional token stands in for a required one", on(func(m *jwtv3.RequirementRule) {
			if all := m.GetRequires().GetRequiresAll(); all != nil {
				m.GetRequires().RequiresType = &jwtv3.JwtRequirement_RequiresAny{
					RequiresAny: &jwtv3.JwtRequirementOrList{Requirements: all.Requirements}}
			}
		})),
		output("a token must be there", on(func(m *jwtv3.JwtRequirementOrList) {
			m.Requirements = slices.DeleteFunc(m.Requirements, func(r *jwtv3.JwtRequirement) bool { return r.GetAllowMissing() != nil })
		})),
		output("the provider is never asked", on(func(m *extauthzv3.ExtAuthz) {
			m.FilterEnabledMetadata = proto.CloneOf(m.FilterEnabledMetadata)
			if m.FilterEnabledMetadata != nil {
				m.FilterEnabledMetadata.Filter = "nothing"
			}
		})),
		output("the provider is always asked", on(func(m *extauthzv3.ExtAuthz) { m.FilterEnabledMetadata = nil })),
		{name: "clients need no certificate", on: policy.TCP, output: on(func(m *tlsv3.DownstreamTlsContext) { m.RequireClientCertificate = nil })},
	}
}

func mutantsOfTCP() []mutant {
	input := func(name string, f func(*policy.Set)) mutant { return mutant{name: name, on: policy.TCP, input: f} }
	output := func(name string, f func(proto.Message)) mutant { return mutant{name: name, on: policy.TCP, output: f} }
	unseen := func(r *policy.Rule) bool {
		for _, list := range [][]policy.Clause{r.From, r.To, {r.When}} {
			for _, c := range list {
				if slices.ContainsFunc(c, func(m policy.Match) bool { return !policy.TCP.Sees(m.Field) }) {
					return true
				}
			}
		}
		return false
	}
	return []mutant{
		input("TCP: an ALLOW rule stays without what is not seen (D27)", matches(func(a policy.Action, m *policy.Match) bool {
			return a != policy.Allow || policy.TCP.Sees(m.Field)
		})),
		input("TCP: a DENY rule with what is not seen is left out (D27)", policies(func(a *policy.Authorization) {
			if a.Action == policy.Deny && a.Broken == "" {
				a.Rules = slices.DeleteFunc(a.Rules, func(r policy.Rule) bool { return unseen(&r) })
			}
		})),
		input("TCP: STRICT is PERMISSIVE", permissive),
		input("TCP: aliases of the trust domain are not ours", oneDomain),
		output("TCP: a client without a certificate is let through to the workload's own TLS unseen", on(func(m *listenerv3.FilterChain) {
			if m.GetFilterChainMatch().GetTransportProtocol() == "tls" && m.TransportSocket == nil {
				m.Filters = m.Filters[len(m.Filters)-1:]
			}
		})),
		output("TCP: a server name is its end", on(func(m *rbacv3.Permission) {
			if s, ok := m.GetRule().(*rbacv3.Permission_RequestedServerName); ok && s.RequestedServerName.GetExact() != "" {
				s.RequestedServerName.MatchPattern = &matcherv3.StringMatcher_Suffix{Suffix: s.RequestedServerName.GetExact()[len(s.RequestedServerName.GetExact())-3:]}
			}
		})),
		output("TCP: one port is all", on(func(m *rbacv3.Permission) {
			if _, ok := m.GetRule().(*rbacv3.Permission_DestinationPort); ok {
				m.Rule = &rbacv3.Permission_Any{Any: true}
			}
		})),
	}
}

func mutantsOfZtunnel() []mutant {
	input := func(name string, f func(*policy.Set)) mutant { return mutant{name: name, on: policy.Ztunnel, input: f} }
	return []mutant{
		input("ztunnel: trust domains are ignored", matches(func(_ policy.Action, m *policy.Match) bool { return m.Field != policy.FieldTrustDomain })),
		input("ztunnel: aliases are ignored", oneDomain),
		input("ztunnel: a DENY with a field that it cannot see is left out", without(func(a *policy.Authorization) bool {
			return a.Action == policy.Deny && len(policy.Inexpressible(a, policy.Ztunnel)) > 0
		})),
		input("ztunnel: STRICT is PERMISSIVE", permissive),
		input("ztunnel: CUSTOM is left out, as upstream does", without(func(a *policy.Authorization) bool { return a.Action == policy.Custom })),
		{name: "ztunnel: principals that may not be are forgotten", on: policy.Ztunnel, ztunnel: func(c *ztunnel.Config) {
			for _, a := range c.Authorizations {
				for _, g := range a.Groups {
					for _, r := range g.Rules {
						for _, m := range r.Matches {
							if len(m.NotPrincipals) > 0 && len(m.Principals)+len(m.Namespaces) > 0 {
								m.NotPrincipals = nil
							}
						}
					}
				}
			}
		}},
		{name: "ztunnel: one rule of a group is enough", on: policy.Ztunnel, ztunnel: func(c *ztunnel.Config) {
			for _, a := range c.Authorizations {
				for _, g := range a.Groups {
					g.Rules = g.Rules[:min(1, len(g.Rules))]
				}
			}
		}},
	}
}
