package inbound

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// revocations removes a set's revoked identities from its grants, because a proxy has no CRLs and no DENY policies.
// The protocol has no exceptions either, so a wildcard still admits them.
type revocations struct {
	settings linkerd.Settings
	domains  []string
	paths    map[string]bool // of the revoked IDs, without the leading slash
}

// withoutRevoked returns a port's policy without the revoked identities that it names.
func withoutRevoked(set *policy.Set, port uint16, settings linkerd.Settings) *policy.PortPolicy {
	r := revocations{settings, set.Mesh.TrustDomains, revokedPaths(set)}
	if len(r.paths) == 0 {
		return set.Port(port)
	}
	p := *set.Port(port)
	p.Grants = r.grants(p.Grants)
	p.Routes = slices.Clone(p.Routes)
	for i, route := range p.Routes {
		p.Routes[i] = new(*route)
		p.Routes[i].Grants = r.grants(route.Grants)
	}
	return &p
}

// revokedPaths returns the paths of the revoked identities, which the server lists in the set's policy
// enforcement.RevokedPolicy.
func revokedPaths(set *policy.Set) map[string]bool {
	paths := map[string]bool{}
	for _, a := range set.Authorizations {
		if a.Ref.Name != enforcement.RevokedPolicy {
			continue
		}
		for _, rule := range a.Rules {
			for _, match := range slices.Concat(rule.From...) {
				for _, principal := range match.Values {
					_, path, _ := strings.Cut(principal.Text, "/")
					paths[path] = true
				}
			}
		}
	}
	return paths
}

// grants returns copies of some grants without the revoked identities. A grant that has lost its last identity stays,
// and admits nobody.
func (r revocations) grants(all []*policy.Grant) []*policy.Grant {
	all = slices.Clone(all)
	for i, g := range all {
		all[i] = new(*g)
		all[i].Names = slices.DeleteFunc(slices.Clone(g.Names), r.hasName)
		all[i].IDs = slices.DeleteFunc(slices.Clone(g.IDs), r.hasID)
		all[i].Accounts = slices.DeleteFunc(slices.Clone(g.Accounts), r.hasAccount)
	}
	return all
}

// hasName reports whether a Linkerd name is revoked.
func (r revocations) hasName(name string) bool {
	namespace, account, ok := r.settings.Account(name)
	return ok && r.hasAccount(namespace+"/"+account)
}

// hasID reports whether a SPIFFE ID is revoked.
func (r revocations) hasID(id string) bool {
	domain, path, _ := strings.Cut(strings.TrimPrefix(id, "spiffe://"), "/")
	return slices.Contains(r.domains, domain) && r.paths[path]
}

// hasAccount reports whether a service account, given as NAMESPACE/NAME, is revoked.
func (r revocations) hasAccount(account string) bool {
	namespace, name, _ := strings.Cut(account, "/")
	return r.paths["ns/"+namespace+"/sa/"+name]
}
