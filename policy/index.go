package policy

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// RuleLayer holds all rules of one action, in policy order. When there are many, each rule is indexed by the values
// that one of its fields requires, so that a query is compared only with rules that it could match. Rules without such
// a field are always compared.
type RuleLayer struct {
	rules []CompiledRules
	// by is nil where rules are few.
	by *index
}

// fewRules is the number of rules up to which a linear scan is faster than the index.
const fewRules = 8

// index holds rule numbers in RuleLayer.rules. Each list is sorted.
type index struct {
	principals, namespaces, paths, hosts, names texts
	sources, remotes                            networks
	accounts                                    map[account][]int32
	ports                                       map[uint16][]int32
	headers                                     map[string]*texts // by name, in lower case
	rest                                        []int32
}

type account struct{ namespace, name string }

// texts finds rules by exact string, prefix or suffix.
type texts struct {
	exact, prefix, suffix map[string][]int32
	prefixes, suffixes    []int // their lengths
}

// networks finds rules by an address.
type networks struct {
	by   map[netip.Prefix][]int32
	bits []int // their lengths
}

// Add puts rules at the end.
func (l *RuleLayer) Add(rules ...CompiledRules) { l.rules = append(l.rules, rules...) }

// Build indexes the layer. Call it after adding all rules.
func (l *RuleLayer) Build() {
	if len(l.rules) <= fewRules {
		return
	}
	// Index each rule by the field whose values the fewest other rules share.
	counts := make(map[key]int)
	for i := range l.rules {
		for _, f := range indexedFields {
			for _, k := range l.rules[i].keys(f) {
				counts[k]++
			}
		}
	}
	l.by = &index{accounts: make(map[account][]int32), ports: make(map[uint16][]int32), headers: make(map[string]*texts)}
	for i := range l.rules {
		var best []key
		least := 0
		for _, f := range indexedFields {
			keys := l.rules[i].keys(f)
			most := 0
			for _, k := range keys {
				most = max(most, counts[k])
			}
			if len(keys) > 0 && (best == nil || most < least) {
				best, least = keys, most
			}
		}
		l.by.file(best, int32(i))
	}
	l.by.seal()
}

// seal records the prefix lengths to look up, once all rules are indexed.
func (x *index) seal() {
	for _, t := range append(slices.Collect(maps.Values(x.headers)), &x.principals, &x.namespaces, &x.paths, &x.hosts, &x.names) {
		t.prefixes, t.suffixes = lengths(t.prefix), lengths(t.suffix)
	}
	for _, n := range []*networks{&x.sources, &x.remotes} {
		for p := range n.by {
			if !slices.Contains(n.bits, p.Bits()) {
				n.bits = append(n.bits, p.Bits())
			}
		}
	}
}

// indexedFields are the fields that rules can be indexed by.
var indexedFields = []Field{FieldPrincipal, FieldServiceAccount, FieldNamespace, FieldPath, FieldHost,
	FieldHeader, FieldSNI, FieldSourceIP, FieldRemoteIP, FieldPort}

// key is a value that a field must have for a rule to match.
type key struct {
	field     Field
	kind      string // of Value
	text      string
	namespace string // of an account
	name      string // of a header
	port      uint16
	net       netip.Prefix
}

// keys returns the values that a field must have one of for the rule to match; none if any value will do.
func (r *CompiledRules) keys(f Field) []key {
	if keys := clauseKeys(r.when, f); keys != nil {
		return keys
	}
	for _, clauses := range [][][]condition{r.from, r.to} {
		var all []key
		for _, c := range clauses {
			keys := clauseKeys(c, f)
			if keys == nil {
				all = nil
				break
			}
			for _, k := range keys {
				if !slices.Contains(all, k) {
					all = append(all, k)
				}
			}
		}
		if all != nil {
			return all
		}
	}
	return nil
}

// maxKeys limits the index keys of one rule.
const maxKeys = 64

func clauseKeys(c []condition, f Field) []key {
	for i := range c {
		m := c[i].match
		if m.Field != f || len(m.Values) == 0 || len(m.Values) > maxKeys {
			continue
		}
		keys := make([]key, 0, len(m.Values))
		for _, v := range m.Values {
			k := key{field: f, kind: v.Type, text: v.Text, port: v.Number, net: v.Net.Masked()}
			switch f {
			case FieldHost:
				k.text = lower(k.text)
			case FieldServiceAccount:
				k.namespace, k.text, _ = strings.Cut(v.Text, "/")
			case FieldHeader:
				k.name = lower(m.Key[0])
			}
			if v.Type == Present || v.Type == Template {
				keys = nil
				break
			}
			keys = append(keys, k)
		}
		if keys != nil {
			return keys
		}
	}
	return nil
}

func (x *index) file(keys []key, rule int32) {
	if keys == nil {
		x.rest = append(x.rest, rule)
	}
	for _, k := range keys {
		switch k.field {
		case FieldPrincipal:
			x.principals.file(k, rule)
		case FieldNamespace:
			x.namespaces.file(k, rule)
		case FieldPath:
			x.paths.file(k, rule)
		case FieldHost:
			x.hosts.file(k, rule)
		case FieldSNI:
			x.names.file(k, rule)
		case FieldHeader:
			if x.headers[k.name] == nil {
				x.headers[k.name] = &texts{}
			}
			x.headers[k.name].file(k, rule)
		case FieldSourceIP:
			x.sources.file(k, rule)
		case FieldRemoteIP:
			x.remotes.file(k, rule)
		case FieldPort:
			x.ports[k.port] = append(x.ports[k.port], rule)
		case FieldServiceAccount:
			a := account{k.namespace, k.text}
			x.accounts[a] = append(x.accounts[a], rule)
		}
	}
}

func (t *texts) file(k key, rule int32) {
	m := &t.exact
	switch k.kind {
	case Prefix:
		m = &t.prefix
	case Suffix:
		m = &t.suffix
	}
	if *m == nil {
		*m = make(map[string][]int32)
	}
	(*m)[k.text] = append((*m)[k.text], rule)
}

func (n *networks) file(k key, rule int32) {
	if n.by == nil {
		n.by = make(map[netip.Prefix][]int32)
	}
	n.by[k.net] = append(n.by[k.net], rule)
}

func lengths(m map[string][]int32) []int {
	var out []int
	for s := range m {
		if !slices.Contains(out, len(s)) {
			out = append(out, len(s))
		}
	}
	slices.Sort(out)
	return out
}

// First returns the first rule that matches; nil if none does.
func (l *RuleLayer) First(f *Facts) *CompiledRules {
	best := len(l.rules)
	if l.by == nil || f.odd {
		for i := range l.rules {
			if l.rules[i].Matches(f) {
				return &l.rules[i]
			}
		}
		return nil
	}
	x := l.by
	best = l.among(x.rest, best, f)
	if f.principal != "" {
		best = l.text(&x.principals, f.principal, best, f)
		best = l.text(&x.namespaces, f.namespace, best, f)
		if len(x.accounts) > 0 {
			best = l.among(x.accounts[account{f.namespace, f.account}], best, f)
		}
	}
	if f.path != "" {
		best = l.text(&x.paths, f.path, best, f)
	}
	if f.host != "" {
		best = l.text(&x.hosts, f.host, best, f)
	}
	best = l.text(&x.names, f.serverName, best, f)
	for name, t := range x.headers {
		for _, value := range f.header(name) {
			best = l.text(t, value, best, f)
		}
	}
	best = l.address(&x.sources, f.source, best, f)
	best = l.address(&x.remotes, f.remote, best, f)
	if len(x.ports) > 0 {
		best = l.among(x.ports[f.query.Destination.Port()], best, f)
	}
	if best < len(l.rules) {
		return &l.rules[best]
	}
	return nil
}

// among returns the first of the given rules that matches and precedes best, or else best.
func (l *RuleLayer) among(rules []int32, best int, f *Facts) int {
	for _, i := range rules {
		if int(i) >= best {
			break
		}
		if l.rules[i].Matches(f) {
			return int(i)
		}
	}
	return best
}

func (l *RuleLayer) text(t *texts, s string, best int, f *Facts) int {
	if len(t.exact) > 0 {
		best = l.among(t.exact[s], best, f)
	}
	for _, n := range t.prefixes {
		if n > len(s) {
			break
		}
		best = l.among(t.prefix[s[:n]], best, f)
	}
	for _, n := range t.suffixes {
		if n > len(s) {
			break
		}
		best = l.among(t.suffix[s[len(s)-n:]], best, f)
	}
	return best
}

func (l *RuleLayer) address(n *networks, a netip.Addr, best int, f *Facts) int {
	for _, bits := range n.bits {
		if p, err := a.Prefix(bits); err == nil { // an address of the other family has fewer bits, or is absent
			best = l.among(n.by[p], best, f)
		}
	}
	return best
}
