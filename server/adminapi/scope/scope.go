package scope

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/idpath"
)

// machinePath begins the default path of a machine's ID, which belongs to the scope that has the machine's name.
const machinePath = "/machine"

// scope is what a caller manages: one entry of the config, or the union of several.
type scope struct {
	paths, suffixes               []string
	commonNames, machines, groups []pattern

	mints    bool   // for one entry of the config: whether its admins may mint
	mintable *scope // for a caller: the union of those of its scopes that may mint
}

// pattern is a name, or a prefix followed by "*".
type pattern string

func (p pattern) matches(name string) bool {
	if prefix, wild := strings.CutSuffix(string(p), "*"); wild {
		return strings.HasPrefix(name, prefix)
	}
	return name == string(p)
}

func matchesAny(all []pattern, name string) bool {
	return slices.ContainsFunc(all, func(p pattern) bool { return p.matches(name) })
}

// inZone reports whether a DNS name is the suffix or lies below it. For a wildcard, so does all that it covers.
func inZone(suffix, name string) bool {
	rest, ok := strings.CutSuffix(name, suffix)
	return ok && (rest == "" || strings.HasSuffix(rest, "."))
}

// HasMachine reports whether a machine's name is within the scope.
func (s *scope) HasMachine(name string) bool { return matchesAny(s.machines, name) }

// HasGroup reports whether a group of machines is within the scope.
func (s *scope) HasGroup(name string) bool { return matchesAny(s.groups, name) }

// hasPath reports whether the path of an ID is at or below one of the scope's paths. /machine/NAME belongs to the scope
// that has the machine NAME.
func (s *scope) hasPath(path string) bool {
	if name, ok := strings.CutPrefix(path, machinePath+"/"); ok {
		return !strings.Contains(name, "/") && s.HasMachine(name)
	}
	return slices.ContainsFunc(s.paths, func(prefix string) bool { return idpath.Under(prefix, path) })
}

// mayStandFor reports whether the scope's IDs may pass as a namespace or an account. One of its paths must name that
// owner or include it: /ns/shop and /east/ns/shop have all accounts of shop, and /ns/shop/sa/web has one.
func (s *scope) mayStandFor(o idpath.Owner) bool {
	owner := o.Path()
	return slices.ContainsFunc(s.paths, func(prefix string) bool {
		prefix = prefix[max(0, strings.Index(prefix, "/ns/")):]
		return idpath.Under(prefix, owner) || idpath.Under(owner, prefix)
	})
}

func (s *scope) hasDNSName(name string) bool {
	return slices.ContainsFunc(s.suffixes, func(suffix string) bool { return inZone(suffix, name) })
}

// hasCommonName reports whether a common name is one of the scope's DNS names, or matches its commonNames. A prefix
// matches no name with a dot or an "@", because clients may read that as anyone's host or address.
func (s *scope) hasCommonName(name string) bool {
	if host, err := hostname.Parse(name); err == nil && s.hasDNSName(host) {
		return true
	}
	return slices.Contains(s.commonNames, pattern(name)) ||
		(!strings.ContainsAny(name, ".@") && matchesAny(s.commonNames, name))
}

// HasNamespace reports whether the scope has all of a namespace's accounts.
func (s *scope) HasNamespace(name string) bool { return s.hasPath("/ns/" + name) }

// Paths returns the paths of the scope's IDs.
func (s *scope) Paths() []string { return s.paths }
