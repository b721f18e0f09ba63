package lint

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

// values finds values that no peer or request can have.
func (l *linter) values(a *policy.Authorization) {
	eachMatch(a, func(_ int, m *policy.Match) {
		for _, list := range []struct {
			values []policy.Value
			not    bool
		}{{m.Values, false}, {m.Not, true}} {
			for _, v := range list.values {
				if why := l.never(m.Field, v); why != "" {
					what := "nothing matches"
					if list.not {
						what = "nothing is excluded by"
					}
					l.add(NeverMatches, a.Ref, m.At, fmt.Sprintf("%s %q: %s", what, v.Pattern(), why))
				}
			}
		}
	})
}

// never returns why a value cannot match, or "" if it can.
func (l *linter) never(field policy.Field, v policy.Value) string {
	text := v.Text
	switch field {
	case policy.FieldPrincipal:
		return l.neverPrincipal(v)
	case policy.FieldTrustDomain:
		if v.Type == policy.Exact {
			return l.strange(text)
		}
	case policy.FieldNamespace:
		if strings.ContainsAny(text, "/*") || text != strings.ToLower(text) {
			return "a namespace has only lower-case letters, digits and -; * is a wildcard only at the start or end"
		}
	case policy.FieldMethod:
		if text != strings.ToUpper(text) {
			return "methods are case-sensitive and upper case"
		}
	case policy.FieldPath:
		if (v.Type == policy.Exact || v.Type == policy.Prefix) && text != "" && !strings.HasPrefix(text, "/") {
			return "a request path starts with /"
		}
		if strings.ContainsAny(text, "?#") && v.Type != policy.Template {
			return "the query string is not part of the path"
		}
		if strings.Contains(text, "*") && v.Type != policy.Template {
			return "* is a wildcard only at the start or end; within a path use {*} or {**}"
		}
	case policy.FieldRequestPrincipal:
		if v.Type == policy.Exact && !strings.Contains(text, "/") {
			return "a request principal is ISSUER/SUBJECT"
		}
		if issuer, _ := v.RequestPrincipal(); issuer.Type == policy.Exact && (issuer.Text == "https:/" || issuer.Text == "http:/") {
			return fmt.Sprintf(
				"issuer and subject are compared separately, and the issuer is the part before the last slash, here "+
					"%q; write ISSUER/*", issuer.Text)
		}
	}
	return ""
}

// neverPrincipal returns why no peer can have the principal.
func (l *linter) neverPrincipal(v policy.Value) string {
	text := v.Text
	switch {
	case strings.HasPrefix(text, "spiffe:"):
		return "principals are written without spiffe://"
	case strings.Contains(text, "*"):
		return "* is a wildcard only at the start or end"
	case v.Type == policy.Exact:
		id, err := trust.ParseID("spiffe://" + text)
		if err != nil {
			return "it is not a valid identity; it should be like cluster.local/ns/NAMESPACE/sa/ACCOUNT"
		}
		if _, _, workload := id.Workload(); !workload && l.ours(id.Domain().String()) {
			return "workloads in this trust domain have identities like cluster.local/ns/NAMESPACE/sa/ACCOUNT"
		}
		return l.strange(id.Domain().String())
	case v.Type == policy.Prefix:
		if domain, _, ok := strings.Cut(text, "/"); ok {
			return l.strange(domain)
		}
	}
	return ""
}

// strange reports a trust domain that is known to be neither local nor federated.
func (l *linter) strange(domain string) string {
	if l.ours(domain) || slices.Contains(l.Mesh.Foreign, domain) || len(l.Mesh.TrustDomains) == 0 {
		return ""
	}
	return fmt.Sprintf("%s is not the local trust domain (%s), an alias of it, or a federated domain",
		domain, l.Mesh.TrustDomains[0])
}

func (l *linter) ours(domain string) bool {
	return domain == "cluster.local" || slices.Contains(l.Mesh.TrustDomains, domain)
}

// identity reports whether a field is of the peer's identity.
func identity(f policy.Field) bool {
	return f == policy.FieldPrincipal || f == policy.FieldNamespace || f == policy.FieldServiceAccount || f == policy.FieldTrustDomain
}

// plaintext finds identity rules that overlook peers without an identity.
func (l *linter) plaintext(a *policy.Authorization) {
	if a.DryRun || a.Action != policy.Allow && a.Action != policy.Deny {
		return
	}
	where, takes := l.takesPlaintext(a.Ref)
	if !takes {
		return
	}
	for _, r := range a.Rules {
		for _, way := range combos(r) {
			excludes, needs := (*policy.Match)(nil), (*policy.Match)(nil)
			for i := range way {
				switch m := &way[i]; {
				case !identity(m.Field):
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
		if len(w.Ports) == 0 {
			if mode, _ := l.Effectives[i].Mode(0); mode != policy.Strict {
				return fmt.Sprintf(" on %s, which accepts plaintext (%s)", w, mode), true
			}
		}
		for _, p := range w.Ports {
			if mode, _ := l.Effectives[i].Mode(p.Number); mode != policy.Strict {
				return fmt.Sprintf(" on %s:%d, which accepts plaintext (%s)", w, p.Number, mode), true
			}
		}
	}
	return "", false
}
