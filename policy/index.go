package policy

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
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
	sources, remotes, destinations              networks
	accounts                                    map[account][]int32
	ports                                       map[uint16][]int32
	headers                                     map[string]*texts      // by name, in lower case
	claims                                      map[string]*claimTexts // by path, joined with NUL
	// the rules without a key, which every query is compared with
	rest    []int32
	decodes bool // some paths are of a decoded form
}

type account struct{ namespace, name string }

// texts finds rules by exact string, prefix or suffix.
type texts struct {
	exact, prefix, suffix map[string][]int32
	prefixes, suffixes    []int // the distinct lengths of the keys in prefix and suffix, sorted
}

// claimTexts finds rules by one claim.
type claimTexts struct {
	path []string
	texts
}

// networks finds rules by an address.
type networks struct {
	by   map[netip.Prefix][]int32
	bits []int // the distinct prefix lengths in by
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
	l.by = &index{accounts: make(map[account][]int32), ports: make(map[uint16][]int32),
		headers: make(map[string]*texts), claims: make(map[string]*claimTexts)}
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
				best = keys
				least = most
			}
		}
		l.by.file(best, int32(i))
	}
	l.by.seal()
}

// seal records the prefix lengths to look up, once all rules are indexed.
func (x *index) seal() {
	all := append(slices.Collect(maps.Values(x.headers)), &x.principals, &x.namespaces, &x.paths, &x.hosts, &x.names)
	for _, c := range x.claims {
		all = append(all, &c.texts)
	}
	for _, t := range all {
		t.prefixes = lengths(t.prefix)
		t.suffixes = lengths(t.suffix)
	}
	for _, n := range []*networks{&x.sources, &x.remotes, &x.destinations} {
		for p := range n.by {
			n.bits = collect.AppendNew(n.bits, p.Bits())
		}
	}
}

// indexedField is a field that rules can be indexed by. A path template and a request principal each have two parts
// that can serve as a key; tail selects the second.
type indexedField struct {
	Field
	tail bool
}

var indexedFields = []indexedField{{Field: FieldPrincipal}, {Field: FieldServiceAccount}, {Field: FieldNamespace},
	{Field: FieldPath}, {FieldPath, true}, {Field: FieldHost}, {Field: FieldHeader}, {Field: FieldSNI},
	{Field: FieldSourceIP}, {Field: FieldRemoteIP}, {Field: FieldDestinationIP}, {Field: FieldPort},
	{Field: FieldClaim}, {Field: FieldAudience}, {Field: FieldPresenter},
	{Field: FieldRequestPrincipal}, {FieldRequestPrincipal, true}}

// key is a value that a field must have for a rule to match.
type key struct {
	field     Field
	kind      string // of Value
	text      string
	namespace string // of an account
	name      string // of a header, a claim or a path's form
	port      uint16
	net       netip.Prefix
}

// keys returns the values of which a query's field must have one for the rule to match, or none if any value will do.
// The clauses of from or to are alternatives, so they yield keys only if every clause has some.
func (r *CompiledRules) keys(f indexedField) []key {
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
			all = append(all, keys...)
		}
		if all != nil {
			return all
		}
	}
	return nil
}

// maxKeys limits the index keys of one field of a rule.
const maxKeys = 1024

// clauseKeys returns the keys of the first condition on a field whose values all have a key, or nil.
func clauseKeys(c []condition, f indexedField) []key {
next:
	for i := range c {
		m := c[i].match
		if m.Field != f.Field || len(m.Values) == 0 || len(m.Values) > maxKeys {
			continue
		}
		keys := make([]key, len(m.Values))
		for j, v := range m.Values {
			if keys[j] = keyOf(m, v, f.tail); keys[j].kind == Present {
				continue next
			}
		}
		return keys
	}
	return nil
}

// keyOf returns a key that every query has if it matches the value. If there is no such key, the result's kind is
// Present. Audiences, presenters and request principals are indexed as the claims that they come from.
func keyOf(m *Match, v Value, tail bool) key {
	k := key{field: m.Field, kind: v.Type, text: v.Text, port: v.Number, net: v.Net.Masked()}
	switch m.Field {
	case FieldHost:
		k.text = lower(k.text)
	case FieldPath:
		k.name = m.PathForm()
	case FieldServiceAccount:
		k.namespace, k.text, _ = strings.Cut(v.Text, "/")
	case FieldHeader:
		k.name = lower(m.Key[0])
	case FieldClaim:
		k.name = strings.Join(m.Key, "\x00")
		if strings.Count(k.name, "\x00") >= len(m.Key) {
			k.kind = Present // a name contains the separator
		}
	case FieldAudience:
		k.field = FieldClaim
		k.name = "aud"
	case FieldPresenter:
		k.field = FieldClaim
		k.name = "azp"
	case FieldRequestPrincipal:
		part, subject := v.RequestPrincipal()
		k.name = "iss"
		if tail {
			part = subject
			k.name = "sub"
		}
		k.field = FieldClaim
		k.kind = part.Type
		k.text = part.Text
	}
	switch {
	case v.AnyCase, v.AnyPort && strings.Contains(v.Text, ":"): // no lookup would find these
		k.kind = Present
	case v.Type == Template && tail:
		k.kind = Suffix
		k.text = v.Text[strings.LastIndexByte(v.Text, '}')+1:]
	case v.Type == Template:
		k.kind = Prefix
		k.text, _, _ = strings.Cut(v.Text, "{")
	}
	return k
}

// file adds a rule to the index under each of its keys, or to rest if it has none.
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
			x.decodes = x.decodes || k.name != ""
		case FieldHost:
			x.hosts.file(k, rule)
		case FieldSNI:
			x.names.file(k, rule)
		case FieldHeader:
			if x.headers[k.name] == nil {
				x.headers[k.name] = &texts{}
			}
			x.headers[k.name].file(k, rule)
		case FieldClaim:
			if x.claims[k.name] == nil {
				x.claims[k.name] = &claimTexts{path: strings.Split(k.name, "\x00")}
			}
			x.claims[k.name].file(k, rule)
		case FieldDestinationIP:
			x.destinations.file(k, rule)
		case FieldSourceIP:
			x.sources.file(k, rule)
		case FieldRemoteIP:
			x.remotes.file(k, rule)
		case FieldPort:
			x.ports[k.port] = appendOnce(x.ports[k.port], rule)
		case FieldServiceAccount:
			a := account{k.namespace, k.text}
			x.accounts[a] = appendOnce(x.accounts[a], rule)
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
	*m = collect.Put(*m, k.text, appendOnce((*m)[k.text], rule))
}

func (n *networks) file(k key, rule int32) {
	n.by = collect.Put(n.by, k.net, appendOnce(n.by[k.net], rule))
}

// appendOnce appends a rule to a sorted list, unless it is the last one already.
func appendOnce(rules []int32, rule int32) []int32 {
	if len(rules) > 0 && rules[len(rules)-1] == rule {
		return rules
	}
	return append(rules, rule)
}

func lengths(m map[string][]int32) []int {
	var out []int
	for s := range m {
		out = collect.AppendNew(out, len(s))
	}
	slices.Sort(out)
	return out
}

// First returns the first rule that matches; nil if none does.
func (l *RuleLayer) First(f *Facts) *CompiledRules {
	s := search{rules: l.rules, best: len(l.rules)}
	s.run(l.by, f)
	if s.best < len(l.rules) {
		return &l.rules[s.best]
	}
	return nil
}

// All returns the positions of the rules that match, in the order in which they were added.
func (l *RuleLayer) All(f *Facts) []int {
	s := search{rules: l.rules, best: len(l.rules), all: true}
	s.run(l.by, f)
	return collect.Distinct(s.found)
}

// search finds the first rule that matches a query, or all of them.
type search struct {
	rules []CompiledRules
	best  int // the earliest rule that has matched so far; len(rules) if none
	all   bool
	found []int
}

// run tries the rules that the index has for each attribute of a query. Without an index, it tries all in order.
func (s *search) run(x *index, f *Facts) {
	if x == nil || (f.odd && x.hasOwners()) { // the index cannot look up an ID with several readings
		for i := 0; i < s.best; i++ {
			s.try(i, f)
		}
		return
	}
	s.among(x.rest, f)
	if f.principal != "" {
		s.text(&x.principals, f.principal, f)
		s.text(&x.namespaces, f.namespace, f)
		if len(x.accounts) > 0 {
			s.among(x.accounts[account{f.namespace, f.account}], f)
		}
	}
	if f.path != "" {
		s.text(&x.paths, f.path, f)
	}
	if x.decodes {
		for _, form := range f.pathForms() {
			s.text(&x.paths, form, f)
		}
	}
	if f.host != "" {
		s.host(&x.hosts, f)
	}
	s.text(&x.names, f.serverName, f)
	if r := f.query.Request; r != nil {
		s.headers(x.headers, f)
		if r.Claims != nil {
			s.claims(x.claims, r.Claims, f)
		}
	}
	s.address(&x.sources, f.source, f)
	s.address(&x.remotes, f.remote, f)
	s.address(&x.destinations, f.query.Destination.Addr().Unmap(), f)
	if len(x.ports) > 0 {
		s.among(x.ports[f.query.Destination.Port()], f)
	}
}

// hasOwners reports whether a rule is indexed by namespace or by service account.
func (x *index) hasOwners() bool {
	return len(x.accounts)+len(x.namespaces.exact)+len(x.namespaces.prefix)+len(x.namespaces.suffix) > 0
}

// try tests rule i, and records it if it matches.
func (s *search) try(i int, f *Facts) {
	switch {
	case !s.rules[i].Matches(f):
	case s.all:
		s.found = append(s.found, i)
	default:
		s.best = i
	}
}

// among tries the given rules that precede the best so far.
func (s *search) among(rules []int32, f *Facts) {
	for _, i := range rules {
		if int(i) >= s.best {
			break
		}
		s.try(int(i), f)
	}
}

// host looks up the request's host, and each name that a value with AnyPort may find in it.
func (s *search) host(t *texts, f *Facts) {
	s.text(t, f.host, f)
	for part := range strings.SplitSeq(f.host, ":") {
		if part != f.host {
			s.text(t, part, f)
		}
		if name, dotted := strings.CutSuffix(part, "."); dotted {
			s.text(t, name, f)
		}
	}
}

// pseudoHeaders are the names that Facts.header answers from other attributes of the request.
var pseudoHeaders = [...]string{":authority", "host", ":method", ":path"}

// headers looks up the indexed names in the request, or the request's names in the index, whichever are fewer.
func (s *search) headers(by map[string]*texts, f *Facts) {
	if len(by) <= len(f.headers)+len(pseudoHeaders) {
		for name, t := range by {
			s.header(t, name, f)
		}
		return
	}
	for name := range f.headers {
		s.header(by[name], name, f)
	}
	for _, name := range pseudoHeaders {
		s.header(by[name], name, f)
	}
}

func (s *search) header(t *texts, name string, f *Facts) {
	if t == nil {
		return
	}
	for _, value := range f.header(name) {
		s.text(t, value, f)
	}
}

func (s *search) claims(by map[string]*claimTexts, claims map[string]any, f *Facts) {
	for _, c := range by {
		switch v := ClaimAt(claims, c.path).(type) {
		case string:
			s.text(&c.texts, v, f)
		case []string:
			for _, text := range v {
				s.text(&c.texts, text, f)
			}
		case []any:
			for _, x := range v {
				if text, ok := x.(string); ok {
					s.text(&c.texts, text, f)
				}
			}
		}
	}
}

func (s *search) text(t *texts, text string, f *Facts) {
	if len(t.exact) > 0 {
		s.among(t.exact[text], f)
	}
	for _, n := range t.prefixes {
		if n > len(text) {
			break
		}
		s.among(t.prefix[text[:n]], f)
	}
	for _, n := range t.suffixes {
		if n > len(text) {
			break
		}
		s.among(t.suffix[text[len(text)-n:]], f)
	}
}

func (s *search) address(n *networks, a netip.Addr, f *Facts) {
	for _, bits := range n.bits {
		if p, err := a.Prefix(bits); err == nil { // an address of the other family has fewer bits, or is absent
			s.among(n.by[p], f)
		}
	}
}
