package scope

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/idpath"
)

// Limits of the config. Every pair of values is compared at the start.
const (
	maxScopes = 256
	maxValues = 32 // in each list of a scope
)

// Config is an entry of `scopes` in the server's config.
type Config struct {
	// Name identifies the scope in messages. Required.
	Name string `json:"name"`
	// Admins lists the SPIFFE IDs that manage the scope over mutual TLS. None may lie within any scope.
	Admins []string `json:"admins,omitempty"`
	// KubernetesUsers lists the users that manage the scope, if RBAC also gives them the verb `manage`. Needs
	// `kubernetesAdmins`.
	KubernetesUsers []string `json:"kubernetesUsers,omitempty"`
	// KubernetesGroups lists the groups whose members do so.
	KubernetesGroups []string `json:"kubernetesGroups,omitempty"`
	// IDPaths lists paths of SPIFFE IDs, such as /shop. Each includes the paths below it, but not /shop2. Required.
	IDPaths []string `json:"idPaths"`
	// DNSSuffixes lists DNS names, such as shop.example.org. Each includes the names and wildcards below it, also as
	// common names.
	DNSSuffixes []string `json:"dnsSuffixes,omitempty"`
	// CommonNames lists further common names, or prefixes such as `shop_*`. A prefix matches no name with `.` or `@`.
	CommonNames []string `json:"commonNames,omitempty"`
	// Machines lists names of machines, or prefixes such as `shop-*`. The scope also has their IDs /machine/NAME.
	Machines []string `json:"machines,omitempty"`
	// Groups lists groups of machines, or prefixes such as `shop-*`.
	Groups []string `json:"groups,omitempty"`
	// Mint lets the scope's admins use `chancery svid mint` for its IDs and names. Default: true only if the scope has
	// `machines` or `groups`.
	Mint *bool `json:"mint,omitempty"`
}

// Set is the validated scopes of a server.
type Set struct {
	configs []Config
	byName  map[string]*scope
	byID    map[trust.ID][]string
}

// Parse validates the scopes. privileged has the paths of the identities that have any other power over the CA, each
// with the key of the config that lists it.
func Parse(configs []Config, privileged map[string]string) (*Set, error) {
	if len(configs) > maxScopes {
		return nil, fmt.Errorf("scopes has %d entries; the limit is %d", len(configs), maxScopes)
	}
	set := &Set{configs: configs, byName: map[string]*scope{}, byID: map[trust.ID][]string{}}
	for i := range configs {
		if err := set.add(i); err != nil {
			return nil, fmt.Errorf("scopes[%d]: %w", i, err)
		}
	}
	listed := map[string]string{}
	for id, names := range set.byID {
		listed[id.Path()] = "the admins of scope " + names[0]
	}
	maps.Copy(listed, privileged)
	for _, path := range slices.Sorted(maps.Keys(listed)) {
		for i, c := range configs {
			if set.byName[c.Name].hasPath(path) {
				return nil, fmt.Errorf("scopes[%d]: it includes %s, which is listed in %s, so its admins could obtain "+
					"or revoke that identity; narrow the scope, or list another identity", i, path, listed[path])
			}
		}
	}
	return set, nil
}

// add validates the i-th scope, checks that it overlaps no earlier one, and indexes it.
func (set *Set) add(i int) error {
	c := set.configs[i]
	s, err := c.parse()
	if err != nil {
		return err
	}
	if set.byName[c.Name] != nil {
		return fmt.Errorf("the name %s is already in use", c.Name)
	}
	for _, earlier := range set.configs[:i] {
		other := set.byName[earlier.Name]
		if shared := cmp.Or(s.within(other), other.within(s)); shared != "" {
			return fmt.Errorf("%s is also in scope %s; scopes may not overlap, but one admin may have several",
				shared, earlier.Name)
		}
	}
	set.byName[c.Name] = s
	for _, text := range c.Admins {
		id, err := trust.ParseID(strings.TrimSpace(text))
		if err != nil {
			return fmt.Errorf("admins: %w", err)
		} else if id.Reserved() {
			return fmt.Errorf("admins: %s is reserved for Chancery itself; use a path such as /admin/NAME", id)
		}
		set.byID[id] = append(set.byID[id], c.Name)
	}
	return nil
}

// parse validates the values of one scope.
func (c Config) parse() (*scope, error) {
	switch {
	case !join.ValidName(c.Name):
		return nil, fmt.Errorf("invalid name %.80q: use up to 128 letters, digits, '.', '_' and '-'", c.Name)
	case len(c.IDPaths) == 0:
		return nil, errors.New("idPaths is required; list paths such as /shop")
	}
	s := &scope{mints: len(c.Machines)+len(c.Groups) > 0}
	if c.Mint != nil {
		s.mints = *c.Mint
	}
	errs := make([]error, 8)
	s.paths, errs[0] = parseList("idPaths", c.IDPaths, parsePath)
	s.suffixes, errs[1] = parseList("dnsSuffixes", c.DNSSuffixes, parseSuffix)
	s.commonNames, errs[2] = parseList("commonNames", c.CommonNames, parseCommonName)
	s.machines, errs[3] = parseList("machines", c.Machines, parseName)
	s.groups, errs[4] = parseList("groups", c.Groups, parseName)
	_, errs[5] = parseList("admins", c.Admins, parseMember)
	_, errs[6] = parseList("kubernetesUsers", c.KubernetesUsers, parseMember)
	_, errs[7] = parseList("kubernetesGroups", c.KubernetesGroups, parseMember)
	return s, cmp.Or(errs...)
}

// parseList parses each value of a list. key names the list in errors.
func parseList[T any](key string, texts []string, parse func(string) (T, error)) (all []T, _ error) {
	if len(texts) > maxValues {
		return nil, fmt.Errorf("%s has %d values; the limit is %d", key, len(texts), maxValues)
	}
	for i, text := range texts {
		value, err := parse(text)
		if err != nil {
			return nil, fmt.Errorf("%s[%d]: %w", key, i, err)
		}
		all = append(all, value)
	}
	return all, nil
}

func parseMember(text string) (string, error) {
	if text == "" {
		return "", errors.New("it is empty")
	}
	return text, nil
}

func parsePath(path string) (string, error) {
	id, err := trust.ParseID("spiffe://scope" + path)
	switch {
	case err != nil || !strings.HasPrefix(path, "/"):
		return "", fmt.Errorf("%.80q is not a path such as /shop, without a wildcard or a final slash", path)
	case id.Reserved():
		return "", fmt.Errorf("%s is reserved for Chancery itself", path)
	case idpath.Under(machinePath, path):
		return "", fmt.Errorf("%s belongs to the machines' names; list those in machines instead", path)
	}
	return path, nil
}

func parseSuffix(text string) (string, error) {
	if strings.Contains(text, "*") {
		return "", fmt.Errorf("%.80q has a wildcard; a suffix such as shop.example.org includes the names below it", text)
	}
	return hostname.Parse(text)
}

// parseName parses the name of a machine or a group, or a prefix such as shop-*.
func parseName(text string) (pattern, error) { return parsePattern(text, "-_.", join.ValidName) }

// parseCommonName parses a common name, or a prefix such as shop_*. A prefix must not contain "." or "@", because it
// would then match nothing; see hasCommonName.
func parseCommonName(text string) (pattern, error) {
	return parsePattern(text, "-_", func(name string) bool {
		neverMatches := name != text && strings.ContainsAny(name, ".@")
		return !neverMatches && hostname.CheckCommonName(name) == nil
	})
}

// parsePattern requires a prefix to end with a separator, so that one for "shop" cannot include "shop2".
func parsePattern(text, separators string, valid func(string) bool) (pattern, error) {
	sample, wild := strings.CutSuffix(text, "*")
	// A prefix is validated through a sample name: shop-* is valid if shop-x is.
	separated := strings.TrimRight(sample, separators) != sample
	if wild {
		sample += "x"
	}
	if !valid(sample) || (wild && !separated) {
		return "", fmt.Errorf("%.80q is neither a valid name nor a prefix such as shop-* or shop_*", text)
	}
	return pattern(text), nil
}

// within describes a value of s that the other scope includes, or returns "".
func (s *scope) within(other *scope) string {
	for _, path := range s.paths {
		if other.hasPath(path) {
			return "the path " + path
		}
	}
	for _, suffix := range s.suffixes {
		if other.hasDNSName(suffix) || other.hasAnyCase(suffix) {
			return "the DNS name " + suffix
		}
	}
	for _, p := range s.commonNames {
		if other.hasCommonName(string(p)) || other.hasAnyCase(string(p)) {
			return "the common name " + string(p)
		}
	}
	for _, p := range s.machines {
		if other.HasMachine(string(p)) {
			return "the machine name " + string(p)
		}
	}
	for _, p := range s.groups {
		if other.HasGroup(string(p)) {
			return "the group " + string(p)
		}
	}
	return ""
}

// hasAnyCase is hasCommonName for the programs that ignore case.
func (s *scope) hasAnyCase(name string) bool {
	var lower scope
	for _, p := range s.commonNames {
		lower.commonNames = append(lower.commonNames, pattern(strings.ToLower(string(p))))
	}
	return lower.hasCommonName(strings.ToLower(name))
}

// ByID returns the names of the scopes of each SPIFFE ID. Callers must not change it.
func (set *Set) ByID() map[trust.ID][]string { return set.byID }

// OfUser returns the names of the scopes that list a Kubernetes user or one of its groups.
func (set *Set) OfUser(user string, groups []string) (names []string) {
	for _, c := range set.configs {
		inGroup := slices.ContainsFunc(groups, func(g string) bool { return slices.Contains(c.KubernetesGroups, g) })
		if inGroup || slices.Contains(c.KubernetesUsers, user) {
			names = append(names, c.Name)
		}
	}
	return names
}

// Accepts reports whether some scope has a path, and also every namespace and account for which policies take that
// path.
func (set *Set) Accepts(path string) bool {
	for _, s := range set.byName {
		if s.hasPath(path) { // scopes do not overlap
			return s.checkPath(path) == nil
		}
	}
	return false
}

// TeamOf returns the scope that has a registration's machine or group, if anybody manages it. It also reports whether
// the whole registration is within that scope.
func (e *Enforcer) TeamOf(r *document.Registration) (name string, within bool) {
	set := e.Set()
	for _, c := range set.configs {
		s := set.byName[c.Name]
		managed := len(c.Admins)+len(c.KubernetesUsers)+len(c.KubernetesGroups) > 0
		if managed && (s.HasMachine(r.Machine) || s.HasGroup(r.Group)) {
			return c.Name, s.Shows("", r)
		}
	}
	return "", false
}

// ofCaller returns the scope of a caller that manages the scopes with these names.
func (set *Set) ofCaller(names []string) *scope {
	cannotMint := func(name string) bool { return set.byName[name] == nil || !set.byName[name].mints }
	all := set.union(names)
	all.mintable = set.union(slices.DeleteFunc(slices.Clone(names), cannotMint))
	return all
}

// union returns what the scopes with these names have together.
func (set *Set) union(names []string) *scope {
	all := new(scope)
	for _, name := range names {
		if s := set.byName[name]; s != nil {
			all.paths = append(all.paths, s.paths...)
			all.suffixes = append(all.suffixes, s.suffixes...)
			all.machines = append(all.machines, s.machines...)
			all.groups = append(all.groups, s.groups...)
			all.commonNames = append(all.commonNames, s.commonNames...)
		}
	}
	return all
}
