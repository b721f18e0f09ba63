package kuma

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
)

// everyone is the pattern of all SPIFFE IDs, also those of other trust domains.
const everyone = "spiffe://"

// merge returns the access rules of an external service from its MeshTrafficPermissions, of which the one that prevails
// comes first. The first rule that matches a client decides, so the order is: the denials of `rules`, then `from`,
// where the last entry of the most specific policy wins, then the allows of `rules`.
func (m *Mesh) merge(all []*meshPermission, s *externalService) (rules []mesh.AccessRule) {
	applies := func(p *meshPermission, action string) bool {
		return action == deny || (!p.NoAllows && m.resolveTarget(p, s) == yes)
	}
	for _, p := range all {
		if p.DeniesAll {
			return []mesh.AccessRule{{By: p.String(), Deny: true, IDs: []string{everyone}}}
		}
	}
	for _, action := range actions {
		for _, p := range all {
			r := mesh.AccessRule{By: p.String(), Deny: action == deny, Shadow: action == shadow}
			for i, one := range p.Matches {
				if one.Action == action && applies(p, action) && one.names(s) {
					part := m.identities(&p.Matches[i])
					r.IDs = append(r.IDs, part.IDs...)
					r.Prefixes = append(r.Prefixes, part.Prefixes...)
				}
			}
			if r.IDs != nil {
				rules = append(rules, r)
			}
		}
		if action != deny {
			continue
		}
		for _, p := range all {
			for i, f := range slices.Backward(p.From) {
				if applies(p, f.Action) {
					rules = append(rules, m.rule(&p.From[i], p.String(), f.Action, f.Sources...))
				}
			}
		}
	}
	return rules
}

// names reports whether the server name of a match, if it has one, is that of a service.
func (one match) names(s *externalService) bool {
	return one.SNI == "" || one.SNI == s.Backend.SNI() || one.SNI == meshHost(s.Tags[serviceTag])
}

// rule returns the rule for some sources. It is computed once for each key.
func (m *Mesh) rule(key any, by, action string, sources ...Tags) mesh.AccessRule {
	r, known := m.rules[key]
	if !known {
		r = mesh.AccessRule{By: by, Deny: action == deny, Shadow: action == shadow}
		for _, source := range sources {
			clients := m.clients(source, r.Deny)
			r.Clients = append(r.Clients, clients...)
			if m.in.Egress != nil {
				r.Peers = append(r.Peers, m.peers(clients, r.Deny)...)
			}
		}
		r.Peers = collect.Distinct(r.Peers)
		m.rules[key] = r
	}
	return r
}

// identities returns the IDs and Prefixes of a match. An ID in one of the local trust domains stands for the same path
// in all of them. The prefix of an allow ends at a path segment; that of a denial ends anywhere, as in Kuma.
func (m *Mesh) identities(one *match) (r mesh.AccessRule) {
	r, known := m.rules[one]
	if known {
		return r
	}
	defer func() { m.rules[one] = r }()
	local := m.in.TrustDomains
	denies := one.Action == deny
	if one.ID == "" && denies {
		return mesh.AccessRule{IDs: []string{everyone}}
	} else if one.ID == "" {
		return mesh.AccessRule{IDs: m.patterns([]mesh.Selector{{}})}
	}
	id := strings.TrimPrefix(strings.TrimSuffix(one.ID, "/"), everyone)
	domain, _, _ := strings.Cut(id, "/")
	path := strings.TrimPrefix(id, domain)
	domains := []string{domain}
	if slices.Contains(local, domain) {
		domains = local
	}
	endsAnywhere := denies && one.Prefix && !strings.HasSuffix(one.ID, "/")
	for _, d := range domains {
		r.IDs = append(r.IDs, everyone+d+path)
		if one.Prefix {
			r.IDs = append(r.IDs, everyone+d+path+"/")
		}
		if endsAnywhere && (path != "" || d == domain) { // another domain's bare name may begin that of a federated one
			r.Prefixes = append(r.Prefixes, everyone+d+path)
		}
	}
	// A denied prefix that ends within the name of a local trust domain denies all local identities.
	beginsLocal := slices.ContainsFunc(local, func(d string) bool { return strings.HasPrefix(d, domain) })
	if endsAnywhere && path == "" && beginsLocal {
		r.IDs = append(r.IDs, m.patterns([]mesh.Selector{{}})...)
	}
	return r
}

// peers returns the patterns of the SPIFFE IDs of the selected clients. A certificate has no labels or cluster, so a
// selector with those stands for the identities of the workloads that it selects now.
func (m *Mesh) peers(selectors []mesh.Selector, denies bool) []string {
	var exact []mesh.Selector
	pods := newSelection(denies)
	for _, s := range selectors {
		isIDPrefix := s.Namespace != "" || s.ServiceAccount == ""
		if len(s.Labels) == 0 && s.Cluster == "" && isIDPrefix {
			exact = append(exact, s)
			continue
		}
		m.UsesWorkloads = true
		candidates := m.in.Workloads
		if s.Namespace != "" {
			candidates = m.workloads[s.Namespace]
		}
		for _, w := range candidates {
			if (denies || !w.Unlabeled) && s.Matches(w.Client) {
				pods.add(mesh.Selector{Namespace: w.Namespace, ServiceAccount: w.ServiceAccount})
			}
		}
	}
	return m.patterns(append(exact, m.selected(pods)...))
}

// patterns returns the local SPIFFE IDs of selectors that have only a namespace and a service account, or less.
func (m *Mesh) patterns(selectors []mesh.Selector) (all []string) {
	for _, path := range collect.Distinct(collect.Map(selectors, pathOf)) {
		for _, domain := range m.in.TrustDomains {
			all = append(all, everyone+domain+path)
		}
	}
	return all
}

// pathOf returns the path of a selector's SPIFFE ID. It is a prefix, with a final slash, if there is no service
// account.
func pathOf(s mesh.Selector) string {
	switch {
	case s.ServiceAccount != "":
		return "/ns/" + s.Namespace + "/sa/" + s.ServiceAccount
	case s.Namespace != "":
		return "/ns/" + s.Namespace + "/"
	}
	return "/"
}

// MigrationBreaks describes the permissions that would match more local clients after a migration to a trust domain.
func (m *Mesh) MigrationBreaks(to string) (all []string) {
	for _, p := range m.meshPermissions {
		local := map[match]bool{}
		for _, one := range p.Matches {
			for _, domain := range m.in.TrustDomains {
				if relative, ok := one.within(domain); ok {
					local[relative] = true
				}
			}
		}
		becomesLocal := func(one match) bool {
			relative, ok := one.within(to)
			return ok && !local[relative]
		}
		if i := slices.IndexFunc(p.Matches, becomesLocal); i >= 0 {
			all = append(all, fmt.Sprintf("%s: %s would match local identities; remove it, or write it in %s",
				p, p.Matches[i].ID, m.in.TrustDomains[0]))
		}
	}
	return all
}

// within returns the match with only a path as its ID, if it matches identities of a trust domain.
func (one match) within(domain string) (_ match, ok bool) {
	if one.Action == deny && one.Prefix && strings.HasPrefix(everyone+domain, one.ID) {
		one.ID = ""
		return one, true
	}
	one.ID, ok = strings.CutPrefix(one.ID, everyone+domain)
	return one, ok && (one.ID == "" || one.ID[0] == '/')
}
