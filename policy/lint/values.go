package lint

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/policy/witness"
	"github.com/chancery-project/chancery/trust"
)

// values finds values that no peer or request can have.
func (l *linter) values(a *policy.Authorization) {
	eachMatch(a, func(m *policy.Match) {
		for _, name := range m.Key {
			if why := neverName(name); why != "" {
				l.add(NeverMatches, a.Ref, m.At, fmt.Sprintf("nothing has the name %q: %s", name, why))
			}
		}
		report := func(values []policy.Value, restrict bool, effect string) {
			for _, v := range values {
				compared := v
				if m.Attribute() == policy.FieldMethod && (restrict || l.Mesh.Spellings(gateway.Edge{}).GrantsIgnoreCase) {
					compared.Text = strings.ToUpper(v.Text)
				}
				if why := l.never(a.Ref, m, compared); why != "" {
					l.add(NeverMatches, a.Ref, m.At, fmt.Sprintf("%s %q: %s", effect, v.Pattern(), why))
				}
			}
		}
		report(m.Values, a.Action != policy.Allow, "nothing matches")
		report(m.Not, a.Action == policy.Allow, "nothing is excluded by")
	})
}

// migrated finds the values that match identities of the current trust domain only because of a migration. They would
// not match if the former domain were an ordinary alias, as it is in Istio.
func (l *linter) migrated(a *policy.Authorization) {
	if len(l.Mesh.Lineage) == 0 || len(l.Mesh.TrustDomains) == 0 {
		return
	}
	asAliases := l.Mesh
	asAliases.Lineage = nil
	for _, p := range l.Mesh.Gains(&asAliases, a, l.Mesh.TrustDomains[0]) {
		l.add(formerDomain, a.Ref, p.Field, p.Message+
			" because of a migration, but not in Istio; write the current trust domain")
	}
}

// neverName returns why nothing has a claim or metadata key of this name.
func neverName(name string) string {
	if strings.Trim(name, `"'`) != name {
		return "names in brackets are written without quotes"
	}
	return mistyped(policy.Value{Type: policy.Exact, Text: name})
}

// issuers finds issuers and audiences that no token has.
func (l *linter) issuers(r *policy.RequestAuthentication) {
	for _, rule := range r.Rules {
		for _, text := range append([]string{rule.Issuer}, rule.Audiences...) {
			if why := neverInToken(policy.Value{Type: policy.Exact, Text: text}); why != "" {
				l.add(NeverMatches, r.Ref, rule.At, fmt.Sprintf("nothing matches %q: %s", text, why))
			}
		}
	}
}

func neverInToken(v policy.Value) string {
	if urlList.MatchString(v.Text) {
		return whyList
	}
	return mistyped(v)
}

// never returns why a value cannot match, or "" if it can.
func (l *linter) never(ref policy.Ref, m *policy.Match, v policy.Value) string {
	field := m.Field
	name := strings.Join(m.Key, "/")
	if m.Attribute() != policy.FieldPath { // the header :path also has the query
		field = m.Attribute()
	}
	if why := mistyped(v); why != "" {
		return why
	}
	if field == policy.FieldPrincipal && strings.HasPrefix(v.Text, "spiffe:") {
		return "principals are written without spiffe://"
	}
	if a, ok := alphabets[field]; ok {
		if why := misspelled(a, v.Text); why != "" {
			return why
		}
	}
	switch exact := v.Type == policy.Exact; {
	case field == policy.FieldPrincipal:
		return l.neverPrincipal(v)
	case field == policy.FieldTrustDomain && exact:
		return l.unknownDomain(v.Text)
	case field == policy.FieldMethod && exact && (v.Text == "ALL" || v.Text == "ANY"):
		return "it is not a method; * matches every method"
	case field == policy.FieldHost:
		return neverHost(v)
	case field == policy.FieldPath:
		return neverPath(v, l.pathsOf(ref))
	case field == policy.FieldPort && v.Number == 0:
		return "no connection has port 0; omit ports to match every port"
	case field == policy.FieldClaim && (name == "scope" || name == "permission") && strings.Contains(v.Text, " "):
		return "the claim is split at spaces; make each word a list item"
	case field == policy.FieldRequestPrincipal:
		return neverRequestPrincipal(v)
	case field.OfToken():
		return neverInToken(v)
	}
	return ""
}

func neverRequestPrincipal(v policy.Value) string {
	if v.Type == policy.Exact && !strings.Contains(v.Text, "/") {
		return "a request principal is ISSUER/SUBJECT"
	}
	issuer, _ := v.RequestPrincipal()
	if issuer.Type == policy.Exact && (issuer.Text == "https:/" || issuer.Text == "http:/") {
		return fmt.Sprintf(
			"issuer and subject are compared separately, and the issuer is the part before the last slash, here "+
				"%q; write ISSUER/*", issuer.Text)
	}
	return neverInToken(v)
}

// neverPrincipal returns why no peer can have the principal.
func (l *linter) neverPrincipal(v policy.Value) string {
	text := v.Text
	switch {
	case v.Type == policy.Exact:
		id, err := trust.ParseID("spiffe://" + text)
		if err != nil {
			return "it is not a valid identity; it should be like cluster.local/ns/NAMESPACE/sa/ACCOUNT"
		}
		if _, _, workload := id.Workload(); workload && l.ours(id.Domain().String()) && text != strings.ToLower(text) {
			return "namespaces and service accounts are lower case"
		}
	case v.Type != policy.Prefix || !strings.Contains(text, "/"): // the value does not name a whole trust domain
		return ""
	}
	domain, _, _ := strings.Cut(text, "/")
	known := slices.Contains(l.Mesh.TrustDomains, domain) || slices.Contains(l.Mesh.Federated, domain)
	standsIn := domain == "cluster.local" && !known && len(l.Mesh.TrustDomains) > 0
	if standsIn && strings.Count(text, "/") != 4 {
		return "cluster.local stands for the local trust domain only in identities like " +
			"cluster.local/ns/NAMESPACE/sa/ACCOUNT; write " + l.Mesh.TrustDomains[0]
	}
	return l.unknownDomain(domain)
}

// unknownDomain reports a trust domain that is known to be neither local nor federated.
func (l *linter) unknownDomain(domain string) string {
	if l.ours(domain) || slices.Contains(l.Mesh.Federated, domain) || len(l.Mesh.TrustDomains) == 0 {
		return ""
	}
	return fmt.Sprintf("%s is not the local trust domain (%s), an alias of it, or a federated domain",
		domain, l.Mesh.TrustDomains[0])
}

// ours reports whether a trust domain is local. As in Istio, cluster.local stands for the local one.
func (l *linter) ours(domain string) bool {
	return domain == "cluster.local" || slices.Contains(l.Mesh.TrustDomains, domain)
}

// plaintext finds identity rules that overlook peers without an identity.
func (l *linter) plaintext(a *policy.Authorization) {
	if a.DryRun || (a.Action != policy.Allow && a.Action != policy.Deny) {
		return
	}
	where, takes := l.takesPlaintext(a.Ref)
	if !takes {
		return
	}
	for _, r := range a.Rules {
		for _, way := range combos(policy.Rule{From: r.From, When: r.When}) { // to has no identity
			var needs, excludes *policy.Match
			for i := range way {
				switch m := &way[i]; {
				case !m.Field.OfIdentity():
				case len(m.Values) > 0:
					needs = m
				case len(m.Not) > 0:
					excludes = m
				}
			}
			switch {
			case a.Action == policy.Allow && needs == nil && excludes != nil:
				l.add(PlaintextAdmitted, a.Ref, excludes.At,
					"an exclusion alone also matches peers without an identity, and so admits plaintext"+where+
						`; add principals ["*"], or a PeerAuthentication with STRICT`)
			case a.Action == policy.Deny && needs != nil:
				l.add(PlaintextEvades, a.Ref, needs.At, "a plaintext caller has no identity and is not denied"+where+
					"; a PeerAuthentication with STRICT prevents this")
			}
		}
	}
}

// takesPlaintext reports whether a workload that the object applies to accepts plaintext, and names one. Without
// workloads it reports false.
func (l *linter) takesPlaintext(ref policy.Ref) (string, bool) {
	for _, i := range l.on[ref] {
		w := l.Workloads[i]
		set := l.Effectives[i].Set()
		if len(w.Ports) == 0 {
			if mode, _ := l.Effectives[i].Mode(0); mode != policy.Strict && grantsPlaintext(set.Ports...) {
				return fmt.Sprintf(" on %s, which accepts plaintext (%s)", w, mode), true
			}
		}
		for _, p := range w.Ports {
			if mode, _ := l.Effectives[i].Mode(p.Number); mode != policy.Strict &&
				grantsPlaintext(*set.Port(p.Number)) {
				return fmt.Sprintf(" on %s:%d, which accepts plaintext (%s)", w, p.Number, mode), true
			}
		}
	}
	return "", false
}

// grantsPlaintext reports whether one of the port policies admits some plaintext, or there are none.
func grantsPlaintext(ports ...policy.PortPolicy) bool {
	for g := range witness.Grants(&policy.Set{Ports: ports}) {
		if g.Clients == policy.ClientsAll {
			return true
		}
	}
	return len(ports) == 0
}
