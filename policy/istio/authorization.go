package istio

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// maxRules limits an AuthorizationPolicy's rules, and the sources of one rule.
const maxRules = 512

// authorization parses the spec of an AuthorizationPolicy.
func authorization(spec node, h head) *policy.Authorization {
	spec.known("selector", "targetRef", "targetRefs", "rules", "action", "provider")
	r := spec.r
	a := &policy.Authorization{Ref: h.ref, Created: h.created, Target: target(spec, h, true)}
	a.Action = policy.Action(spec.choice("action",
		string(policy.Allow), string(policy.Deny), string(policy.Audit), string(policy.Custom)))
	a.DryRun = dryRun(r, h, a.Action)
	switch {
	case a.Action == policy.Custom && spec.empty("rules"):
		r.fail("spec.rules", "is missing; a CUSTOM policy without rules has no effect. To match every request, use [{}]")
	case a.Action == policy.Deny && spec.empty("rules"):
		r.fail("spec.rules", "is missing; a DENY policy without rules has no effect. To deny everything, use [{}]")
	}
	provider(spec, a)
	for _, n := range spec.objects("rules", maxRules) {
		a.Rules = append(a.Rules, rule(n, a, h))
	}
	return a
}

// provider reads spec.provider, which a CUSTOM policy must have and no other may.
func provider(spec node, a *policy.Authorization) {
	n, ok := spec.object("provider")
	if ok {
		n.known("name")
		a.Provider, _ = n.text("name")
	}
	switch {
	case a.Action == policy.Custom && a.Provider == "":
		spec.r.fail("spec.provider.name", "is missing; with action CUSTOM it should name one of the mesh's extensionProviders")
	case a.Action != policy.Custom && ok:
		spec.r.fail("spec.provider", "is set with action %s; remove it, or use action CUSTOM", a.Action)
	case len(a.Provider) > 253:
		spec.r.fail("spec.provider.name", "has %d bytes; at most 253 are allowed", len(a.Provider))
	}
}

// dryRun reads the annotation istio.io/dry-run, which only ALLOW and DENY policies may have.
func dryRun(r *reader, h head, action policy.Action) bool {
	s, ok := h.annotations[dryRunAnnotation]
	if !ok {
		return false
	}
	if action != policy.Allow && action != policy.Deny {
		h.noDryRun(r, "action "+string(action))
		return false
	}
	dry, err := strconv.ParseBool(s)
	if err != nil {
		r.fail(fmt.Sprintf("metadata.annotations[%s]", dryRunAnnotation), "is %q; it should be \"true\" or \"false\"", clip(s))
	}
	return dry
}

// rule parses one rule. As in Istio, an empty entry is rejected: to match everything, the whole rule must be {}.
func rule(n node, a *policy.Authorization, h head) policy.Rule {
	n.known("from", "to", "when")
	var out policy.Rule
	for _, e := range entries(n, "from", "source", maxRules) {
		c := source(e, h)
		if a.Action == policy.Custom {
			onlyConnection(e.r, c)
		}
		out.From = append(out.From, c)
	}
	out.To = collect.Map(entries(n, "to", "operation", maxList), operation)
	for _, e := range n.objects("when", maxList) {
		if m, ok := condition(e, h); ok {
			out.When = append(out.When, m)
		}
	}
	if a.Action == policy.Custom {
		onlyConnection(n.r, out.When)
	}
	if a.Action == policy.Deny {
		warnTCP(n, out)
	}
	return out
}

// entries returns the object inner of each item in the list field, such as from[i].source. The list may have at most
// most items, and neither it nor an inner object may be empty.
func entries(n node, field, inner string, most int) []node {
	if n.has(field) && n.empty(field) {
		n.r.fail(n.place(field), "is empty; add an entry or remove it")
	}
	var all []node
	for _, e := range n.objects(field, most) {
		e.known(inner)
		o, ok := e.object(inner)
		switch {
		case !e.has(inner):
			e.r.fail(e.place(inner), "is missing")
		case ok && len(o.fields) == 0:
			e.r.fail(o.at, "is empty; add a field, or remove %s entirely", field)
		case ok:
			all = append(all, o)
		}
	}
	return all
}

// field describes a field of a source or an operation: its name, the name of its negation, and how to parse its values.
type field struct {
	name, not string
	field     policy.Field
	values    func(node, string, head) []policy.Value
}

// sourceFields and operationFields are in the order of Istio's generated Envoy configuration.
var sourceFields = []field{
	{"principals", "notPrincipals", policy.FieldPrincipal, patterns},
	{"requestPrincipals", "notRequestPrincipals", policy.FieldRequestPrincipal, patterns},
	{"serviceAccounts", "notServiceAccounts", policy.FieldServiceAccount, accounts},
	{"trustDomains", "notTrustDomains", policy.FieldTrustDomain, namePatterns},
	{"namespaces", "notNamespaces", policy.FieldNamespace, namePatterns},
	{"remoteIpBlocks", "notRemoteIpBlocks", policy.FieldRemoteIP, networks},
	{"ipBlocks", "notIpBlocks", policy.FieldSourceIP, networks},
}

var operationFields = []field{
	{"hosts", "notHosts", policy.FieldHost, patterns},
	{"methods", "notMethods", policy.FieldMethod, patterns},
	{"paths", "notPaths", policy.FieldPath, paths},
	{"ports", "notPorts", policy.FieldPort, ports},
}

// clause parses a source or an operation, which may have the given fields.
func clause(n node, h head, fields []field) policy.Clause {
	var names []string
	for _, f := range fields {
		names = append(names, f.name, f.not)
	}
	n.known(names...)
	before := len(n.r.errors)
	var out policy.Clause
	for _, f := range fields {
		m := policy.Match{Field: f.field, Values: f.values(n, f.name, h), Not: f.values(n, f.not, h)}
		switch {
		case len(m.Values) > 0:
			m.At = n.place(f.name)
		case len(m.Not) > 0:
			m.At = n.place(f.not)
		default:
			continue
		}
		out = append(out, m)
	}
	if len(out) == 0 && len(n.r.errors) == before {
		n.r.fail(n.at, "has only empty lists; it should have a value")
	}
	return out
}

func operation(n node) policy.Clause { return clause(n, head{}, operationFields) }

// source parses a source. As in Istio, it cannot have service accounts together with principals or namespaces.
func source(n node, h head) policy.Clause {
	out := clause(n, h, sourceFields)
	account := n.has("serviceAccounts") || n.has("notServiceAccounts")
	if account && (n.has("principals") || n.has("notPrincipals") || n.has("namespaces") || n.has("notNamespaces")) {
		n.r.fail(n.place("serviceAccounts"),
			"cannot be combined with principals or namespaces, or their negations, in one source; use separate "+
				"sources")
	}
	return out
}

// onlyConnection rejects the fields that Istio does not allow in a CUSTOM policy: token fields, which are verified
// after the provider is called, and peer identity fields.
func onlyConnection(r *reader, c policy.Clause) {
	for _, m := range c {
		if m.Field.OfIdentity() || m.Field.OfToken() {
			r.fail(m.At, "is not supported with action CUSTOM; put this condition in a separate DENY or ALLOW policy")
		}
	}
}

// warnTCP warns that a DENY rule's HTTP fields are dropped on TCP ports, so that it denies more.
func warnTCP(n node, r policy.Rule) {
	when := []policy.Clause{r.When}
	switch {
	case limitedByPort(r):
	case !slices.ContainsFunc(r.AllMatches(), onHTTPOnly):
	case blind(r.From) && blind(r.To) && blind(when):
		n.r.warn(n.at, "has only HTTP fields, so it denies everything on TCP ports; add ports to limit it")
	default:
		n.r.warn(n.at, "has HTTP fields, which are ignored on TCP ports, so it denies more there; add ports to limit it")
	}
}

// limitedByPort reports whether every way in which a rule can match has a condition on ports.
func limitedByPort(r policy.Rule) bool {
	ports := func(c policy.Clause) bool {
		return slices.ContainsFunc(c, func(m policy.Match) bool { return m.Field == policy.FieldPort })
	}
	return ports(r.When) || (len(r.To) > 0 && !slices.ContainsFunc(r.To, func(c policy.Clause) bool { return !ports(c) }))
}

// blind reports whether clauses match everything when HTTP is not visible: there are none, or one has only HTTP fields.
func blind(clauses []policy.Clause) bool {
	return len(clauses) == 0 || slices.ContainsFunc(clauses, func(c policy.Clause) bool {
		return !slices.ContainsFunc(c, func(m policy.Match) bool { return !onHTTPOnly(m) })
	})
}

// onHTTPOnly reports whether only an HTTP enforcer sees the field.
func onHTTPOnly(m policy.Match) bool { return !policy.TCP.Sees(m.Field) }
