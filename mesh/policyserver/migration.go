package policyserver

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
)

// Migration finds the policies that a migration to another trust domain affects.
type Migration struct {
	attachers *percluster.Attachers
	intake    *Intake
	mesh      *meshSettings
}

// Former returns the objects that name identities of a trust domain, for a migration that leaves it.
func (m *Migration) Former(from trust.Domain) []planner.Use {
	return FormerUses(m.intake.Objects(), from)
}

// MaxFormerUses limits the objects that FormerUses lists.
const MaxFormerUses = 20

// FormerUses returns the objects that name a trust domain literally; suffix matches are not included. They keep working
// after a migration, but may mislead a reader.
func FormerUses(objects []policy.Object, from trust.Domain) (uses []planner.Use) {
	all := 0
	for _, o := range objects {
		detail := cmp.Or(named(o.Authorization, from.String()), namedID(o.Spec, from.String()))
		if detail == "" {
			continue
		}
		all++
		if all <= MaxFormerUses {
			uses = append(uses, planner.Use{Kind: "allows", Who: o.Ref.String(), Detail: detail})
		}
	}
	if all > MaxFormerUses {
		uses = append(uses, planner.Use{Kind: "allows", Who: "policies", Detail: "in total", Count: uint64(all)})
	}
	return uses
}

// linkerdIDs returns the identities that a Linkerd object lists.
func linkerdIDs(spec any) []string {
	switch spec := spec.(type) {
	case *linkerd.Authentication:
		return spec.Identities
	case *linkerd.ServerAuthorization:
		if spec.Grant != nil {
			return spec.Grant.IDs
		}
	}
	return nil
}

// namedID returns the first SPIFFE ID in a trust domain that a Linkerd object names, or "".
func namedID(spec any, domain string) string {
	inDomain := func(id string) bool { return strings.HasPrefix(id+"/", "spiffe://"+domain+"/") }
	return collect.Find(linkerdIDs(spec), inDomain)
}

// named returns the first place where a policy names a trust domain, or "".
func named(a *policy.Authorization, domain string) string {
	if a == nil {
		return ""
	}
	for _, r := range a.Rules {
		for _, m := range r.AllMatches() {
			if text := namedIn(&m, domain); text != "" {
				return text
			}
		}
	}
	return ""
}

// namedIn returns the place and the text of the first value of a match that names a trust domain, or "".
func namedIn(m *policy.Match, domain string) string {
	for _, v := range slices.Concat(m.Values, m.Not) {
		name, _, hasPath := strings.Cut(v.Text, "/")
		wholeName := v.Type == policy.Exact || (v.Type == policy.Prefix && hasPath)
		asPrincipal := m.Field == policy.FieldPrincipal && name == domain && wholeName
		asDomain := m.Field == policy.FieldTrustDomain && v.Type == policy.Exact && v.Text == domain
		if asPrincipal || asDomain {
			return m.At + ": " + v.Text
		}
	}
	return ""
}

// Breaks describes the policies whose decisions a migration to a trust domain would change.
func (m *Migration) Breaks(to trust.Domain) (all []string) {
	if !m.attachers.Known("") {
		return []string{"the policies cannot be checked, because their sources have not synced"}
	}
	before := m.mesh.current()
	name := to.String()
	others := slices.DeleteFunc(slices.Clone(before.TrustDomains), func(td string) bool { return td == name })
	after := before
	after.TrustDomains = append(slices.Clip(others), name)
	after.Lineage = LocalDomains(m.mesh.authority.Document(), m.mesh.domain, []trust.Domain{to})
	for _, o := range m.attachers.Objects() {
		if id := loneID(linkerdIDs(o.Spec), &before, name); id != "" {
			all = append(all, fmt.Sprintf("%s: %s would become a local identity; remove it, or write it in %s",
				o.Ref, id, before.TrustDomains[0]))
		}
		a := o.Authorization
		if a == nil || a.DryRun {
			continue
		}
		for _, domain := range others {
			gains := after.Gains(&before, a, domain)
			for _, p := range gains {
				all = append(all, fmt.Sprintf("%s: %s once %s is local; narrow the value, or list those identities too",
					o.Ref, p, name))
			}
			if len(gains) > 0 {
				break
			}
		}
		all = append(all, embeddedIDs(a, before.TrustDomains[0], name)...)
	}
	for _, namespace := range m.attachers.Outgrown(after) {
		all = append(all, fmt.Sprintf("with the names of %s, the policies of a workload in namespace %s would exceed "+
			"their size limit, which denies its traffic; select it with fewer or smaller policies", name, namespace))
	}
	return all
}

// loneID returns an ID in the new trust domain whose path the list does not admit in the current one, or "". After the
// migration, that ID would admit a local workload that is not admitted now.
func loneID(ids []string, m *policy.Mesh, domain string) string {
	admitted := collect.Set((&policy.Grant{IDs: ids}).Principals(m), func(v policy.Value) string { return v.Text })
	for _, id := range ids {
		if path, ok := strings.CutPrefix(id, "spiffe://"+domain+"/"); ok && !admitted[m.TrustDomains[0]+"/"+path] {
			return id
		}
	}
	return ""
}

// embeddedIDs describes the conditions on free text, such as X-Forwarded-Client-Cert, that list an ID in the old trust
// domain but not in the new one. Aliases do not apply to such text.
func embeddedIDs(a *policy.Authorization, from, to string) (all []string) {
	for _, r := range a.Rules {
		for _, m := range r.When {
			if m.Field != policy.FieldHeader && m.Field != policy.FieldMetadata {
				continue
			}
			for _, list := range [][]policy.Value{m.Values, m.Not} {
				for _, v := range list {
					twin := v
					twin.Text = strings.ReplaceAll(v.Text, "spiffe://"+from+"/", "spiffe://"+to+"/")
					if path, ok := strings.CutPrefix(v.Text, from+"/"); ok && v.Type == policy.Suffix {
						twin.Text = to + "/" + path
					}
					if twin != v && !slices.Contains(list, twin) {
						all = append(all, fmt.Sprintf("%s: %s: an ID in a %s value does not follow; add %.200q",
							a.Ref, m.At, m.Field, twin.Pattern()))
						break
					}
				}
			}
		}
	}
	return all
}
