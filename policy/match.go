package policy

import (
	"net/netip"
	"slices"
	"strings"
)

// Facts are what a query says, made ready to be looked at. It lives on the stack of a decision.
type Facts struct {
	query              Query
	principal          string // without the scheme; empty for plain text
	domain             string
	namespace, account string // of an ID of a workload
	path               string // normalised, without query
	headers            map[string][]string
	pseudo             [1]string // the value of one of HTTP's own
	host               string    // in lower case
	serverName         string    // in lower case, as Envoy's TLS inspector has it
	remote             netip.Addr
	source             netip.Addr
	workload           bool // the enforcer reads workload identities only (ztunnel)
	// odd says that the ID may be found in more ways than by its namespace and account.
	odd bool
	// stranger says that the trust domain is none that the mesh has or federates with, and the enforcer is ztunnel: which matches the end of a trust
	// domain by a list of those that end so.
	stranger bool
}

const scheme = "spiffe://"

// RuleScope is what of a mesh counts for how a query looks.
type RuleScope struct {
	Paths PathNormalization
	// Domains are the trust domains that peers can be of.
	Domains, Foreign []string
	// NoIdentity: the peer's ID was not seen, also if the query has one.
	NoIdentity bool
}

// Read takes what rules look at out of a query. It is false if no proxy takes such a path.
func (f *Facts) Read(q *Query, w RuleScope) bool {
	f.query = *q
	f.serverName = lower(q.Peer.ServerName)
	f.source, f.remote = q.Peer.Source.Unmap(), q.Peer.Remote.Unmap()
	if !f.remote.IsValid() {
		f.remote = f.source
	}
	f.workload = q.Capability == Ztunnel
	if id := q.Peer.ID; !id.IsZero() && !w.NoIdentity {
		f.principal = id.String()[len(scheme):]
		f.domain = id.Domain().String()
		var ok bool
		f.namespace, f.account, ok = id.Workload()
		f.odd = !f.workload && (!ok || f.namespace == "ns")
		f.stranger = f.workload && !slices.Contains(w.Domains, f.domain) && !slices.Contains(w.Foreign, f.domain)
	}
	if q.Request == nil {
		return true
	}
	f.headers = q.Request.Headers
	f.host = lower(q.Request.Host)
	var ok bool
	f.path, ok = NormalizePath(q.Request.Path, w.Paths)
	return ok
}

// Path is that of the request as rules see it.
func (f *Facts) Path() string { return f.path }

// Early has the headers looked at as they came, before tokens are read; Late as they are after that.
func (f *Facts) Early() {
	if r := f.query.Request; r != nil && r.Before != nil {
		f.headers = r.Before
	}
}

// Late undoes Early.
func (f *Facts) Late() {
	if r := f.query.Request; r != nil {
		f.headers = r.Headers
	}
}

// lower is strings.ToLower for ASCII, which is how Envoy ignores case.
func lower(s string) string {
	for i := 0; i < len(s); i++ {
		if c := s[i]; c >= 'A' && c <= 'Z' {
			b := []byte(s)
			for ; i < len(b); i++ {
				if c := b[i]; c >= 'A' && c <= 'Z' {
					b[i] = c + 'a' - 'A'
				}
			}
			return string(b)
		}
	}
	return s
}

// condition is a Match made ready.
type condition struct {
	match *Match
	// values and not are those of the match; exact ones in sets where there are many.
	values, not valueSet
	name        string // of a header, in lower case
}

type valueSet struct {
	list  []Value
	exact map[string]struct{}
}

// manyValues is from how many exact values on a set is faster than to compare one by one.
const manyValues = 8

func compileValues(f Field, values []Value) valueSet {
	s := valueSet{list: values}
	if f == FieldHost {
		s.list = slices.Clone(values)
		for i := range s.list {
			s.list[i].Text = lower(s.list[i].Text)
		}
	}
	if f == FieldServiceAccount || f == FieldRequestPrincipal {
		return s
	}
	n := 0
	for _, v := range values {
		if v.Type == Exact {
			n++
		}
	}
	if n < manyValues {
		return s
	}
	var rest []Value
	s.exact = make(map[string]struct{}, n)
	for _, v := range s.list {
		if v.Type == Exact {
			s.exact[v.Text] = struct{}{}
		} else {
			rest = append(rest, v)
		}
	}
	s.list = rest
	return s
}

// CompiledRules is a rule made ready.
type CompiledRules struct {
	Policy int // whose it is, as the caller numbers them
	Index  int // in the policy
	from   [][]condition
	to     [][]condition
	when   []condition
}

// CompileRules makes a rule ready, which Check takes.
func CompileRules(policy, index int, r Rule) CompiledRules {
	return CompiledRules{Policy: policy, Index: index, from: compileClauses(r.From), to: compileClauses(r.To), when: compileClause(r.When)}
}

func compileClauses(cs []Clause) [][]condition {
	out := make([][]condition, len(cs))
	for i, c := range cs {
		out[i] = compileClause(c)
	}
	return out
}

func compileClause(c Clause) []condition {
	out := make([]condition, len(c))
	for i := range c {
		m := &c[i]
		out[i] = condition{match: m, values: compileValues(m.Field, m.Values), not: compileValues(m.Field, m.Not)}
		if m.Field == FieldHeader {
			out[i].name = lower(m.Key[0])
		}
	}
	return out
}

// Matches reports whether a query matches the rule.
func (r *CompiledRules) Matches(f *Facts) bool {
	return some(r.from, f) && some(r.to, f) && every(r.when, f)
}

func some(clauses [][]condition, f *Facts) bool {
	for _, c := range clauses {
		if every(c, f) {
			return true
		}
	}
	return len(clauses) == 0
}

func every(conditions []condition, f *Facts) bool {
	for i := range conditions {
		if !conditions[i].holds(f) {
			return false
		}
	}
	return true
}

func (c *condition) holds(f *Facts) bool {
	return (len(c.match.Values) == 0 || c.fits(&c.values, f)) && (len(c.match.Not) == 0 || !c.fits(&c.not, f))
}

// fits reports whether what the query has in the field is one of the values.
func (c *condition) fits(s *valueSet, f *Facts) bool {
	m := c.match
	switch m.Field {
	case FieldPrincipal:
		return f.principal != "" && s.text(f.principal)
	case FieldNamespace:
		return f.inNamespace(s)
	case FieldServiceAccount:
		return f.isAccount(s)
	case FieldTrustDomain:
		return f.domain != "" && s.text(f.domain) && (!f.stranger || s.butSuffix(f.domain))
	case FieldSourceIP:
		return s.address(f.source)
	case FieldRemoteIP:
		return s.address(f.remote)
	case FieldDestinationIP:
		return s.address(f.query.Destination.Addr().Unmap())
	case FieldPort:
		return s.port(f.query.Destination.Port())
	case FieldSNI:
		return f.serverName != "" && s.text(f.serverName)
	case FieldMetadata:
		v, ok := f.metadata(m.Key)
		return ok && s.text(v)
	}
	return f.query.Request != nil && c.fitsRequest(s, f)
}

// fitsRequest is fits for what only HTTP has.
func (c *condition) fitsRequest(s *valueSet, f *Facts) bool {
	r := f.query.Request
	switch m := c.match; m.Field {
	case FieldHost:
		return f.host != "" && s.text(f.host)
	case FieldMethod:
		return r.Method != "" && s.text(r.Method)
	case FieldPath:
		return f.path != "" && s.text(f.path)
	case FieldHeader:
		return f.hasHeader(c.name, s)
	case FieldRequestPrincipal:
		return s.requestPrincipal(r.Claims)
	case FieldAudience:
		return s.claim(r.Claims["aud"])
	case FieldPresenter:
		return s.claim(r.Claims["azp"])
	case FieldClaim:
		return s.claim(claimAt(r.Claims, m.Key))
	}
	return false
}

func (s *valueSet) text(t string) bool {
	if s.exact != nil {
		if _, ok := s.exact[t]; ok {
			return true
		}
	}
	for i := range s.list {
		if s.list[i].fits(t) {
			return true
		}
	}
	return false
}

// butSuffix is text without the values of type Suffix.
func (s *valueSet) butSuffix(t string) bool {
	_, is := s.exact[t]
	return is || slices.ContainsFunc(s.list, func(v Value) bool { return v.Type != Suffix && v.fits(t) })
}

func (v *Value) fits(t string) bool {
	switch v.Type {
	case Exact:
		return t == v.Text
	case Prefix:
		return strings.HasPrefix(t, v.Text)
	case Suffix:
		return strings.HasSuffix(t, v.Text)
	case Present:
		return t != ""
	case Template:
		return FitsTemplate(v.Text, t)
	}
	return false
}

func (s *valueSet) address(a netip.Addr) bool {
	if !a.IsValid() {
		return false
	}
	for i := range s.list {
		if s.list[i].Net.Contains(a) {
			return true
		}
	}
	return false
}

func (s *valueSet) port(p uint16) bool {
	for i := range s.list {
		if s.list[i].Number == p {
			return true
		}
	}
	return false
}

// inNamespace looks at each segment of the ID that follows a segment "ns", and is not the last: so it is in Envoy, which has a regular
// expression only. For ztunnel the ID must be one of a workload.
func (f *Facts) inNamespace(s *valueSet) bool {
	if f.principal == "" {
		return false
	}
	if !f.odd {
		return f.namespace != "" && s.text(f.namespace)
	}
	rest := f.principal[len(f.domain):]
	for {
		_, after, ok := strings.Cut(rest, "/ns/")
		if !ok {
			return false
		}
		ns, _, ok := strings.Cut(after, "/")
		if !ok {
			return false
		}
		if s.text(ns) {
			return true
		}
		rest = rest[len(rest)-len(after)-1:] // with the slash: of /ns/ns/x/ the second one counts, too
	}
}

// isAccount reports whether the ID is of one of the accounts: it has segments ns/NAMESPACE, and later on sa/ACCOUNT, as in Envoy.
func (f *Facts) isAccount(s *valueSet) bool {
	if f.principal == "" {
		return false
	}
	for i := range s.list {
		namespace, name, _ := strings.Cut(s.list[i].Text, "/")
		if f.odd && accountIn(f.principal[len(f.domain):], namespace, name) || !f.odd && f.namespace == namespace && f.account == name {
			return true
		}
	}
	return false
}

// accountIn walks the segments of a path.
func accountIn(path, namespace, account string) bool {
	const (
		nowhere = iota
		afterNS // the segment before was "ns"
		within  // of the namespace
		afterSA // within, and the segment before was "sa"
	)
	state := nowhere
	for path != "" {
		var segment string
		segment, path = path[1:], ""
		if i := strings.IndexByte(segment, '/'); i >= 0 {
			segment, path = segment[:i], segment[i:]
		}
		switch {
		case state == afterSA && segment == account:
			return true
		case state == afterNS && segment == namespace:
			state = within
		case state >= within && segment == "sa":
			state = afterSA
		case state >= within:
			state = within
		case segment == "ns":
			state = afterNS
		default:
			state = nowhere
		}
	}
	return false
}

func (f *Facts) metadata(key []string) (string, bool) {
	if len(key) != 2 {
		return "", false
	}
	v, ok := f.query.Peer.Metadata[key[0]][key[1]]
	return v, ok
}

// hasHeader looks at each value of the header of a name, in lower case: Envoy 1.40 does so, where older ones join them by commas (its
// feature rbac_match_headers_individually). Presence is that of the header, also of an empty one.
func (f *Facts) hasHeader(name string, s *valueSet) bool {
	values := f.header(name)
	if len(values) == 0 {
		return false
	}
	for i := range s.list {
		if s.list[i].Type == Present {
			return true
		}
	}
	for _, v := range values {
		if s.text(v) {
			return true
		}
	}
	return false
}

// header returns the values of a header.
func (f *Facts) header(name string) []string {
	r := f.query.Request
	if r == nil {
		return nil
	}
	value := ""
	switch name {
	case ":authority", "host":
		value = r.Host
	case ":method":
		value = r.Method
	case ":path":
		value = f.pathWithQuery()
	default:
		return f.headers[name]
	}
	if value == "" {
		return nil
	}
	f.pseudo[0] = value
	return f.pseudo[:]
}

// pathWithQuery is the path as a proxy has it when it looks at headers.
func (f *Facts) pathWithQuery() string {
	if i := strings.IndexByte(f.query.Request.Path, '?'); i >= 0 {
		return f.path + f.query.Request.Path[i:]
	}
	return f.path
}

// requestPrincipal compares issuer and subject one by one, as Envoy does: what is before and after the last slash of the value.
func (s *valueSet) requestPrincipal(claims map[string]any) bool {
	iss, ok := claims["iss"].(string)
	if !ok {
		return false
	}
	sub, ok := claims["sub"].(string)
	if !ok {
		return false
	}
	for i := range s.list {
		v, w := s.list[i].RequestPrincipal()
		if v.fits(iss) && w.fits(sub) {
			return true
		}
	}
	return false
}

// claim looks at a string, or at each string of a list.
func (s *valueSet) claim(v any) bool {
	switch v := v.(type) {
	case string:
		return s.text(v)
	case []string:
		return slices.ContainsFunc(v, s.text)
	case []any:
		for _, x := range v {
			if t, ok := x.(string); ok && s.text(t) {
				return true
			}
		}
	}
	return false
}

// claimAt returns the claim at a path of names.
func claimAt(claims map[string]any, path []string) any {
	var v any = claims
	for _, name := range path {
		m, ok := v.(map[string]any)
		if !ok {
			return nil
		}
		v = m[name]
	}
	return v
}
