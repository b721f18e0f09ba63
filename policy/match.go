package policy

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/idpath"
)

// Facts are a query's attributes, prepared for matching. They live on the stack of a decision.
type Facts struct {
	query              Query
	principal          string // without the scheme; empty for plaintext
	dns                string // the DNS identity
	tls                bool
	domain             string
	namespace, account string            // of a workload ID
	path               string            // normalized, without query
	forms              map[string]string // of path, if decoded is set
	decoded            bool
	headers            map[string][]string
	pseudo             [1]string // holds the value of a pseudo-header
	host               string    // in lower case
	serverName         string    // in lower case, as Envoy's TLS inspector has it
	remote             netip.Addr
	source             netip.Addr
	workload           bool // the enforcer reads workload identities only (ztunnel)
	// odd is set if Envoy's patterns may find other namespaces or accounts in the ID than the fields above: the ID is
	// not of the form /ns/NAMESPACE/sa/ACCOUNT, or its namespace is "ns". Package idpath finds those readings.
	odd bool
	// untrustedDomain is set if the enforcer is ztunnel and the trust domain is neither local nor federated. ztunnel
	// matches a trust domain suffix against a list of the known domains.
	untrustedDomain bool
}

const scheme = "spiffe://"

// RuleScope holds the mesh settings that affect how a query is read.
type RuleScope struct {
	Paths PathNormalization
	// Domains are the trust domains that peers can belong to.
	Domains, Federated []string
	// NoIdentity hides the peer's ID, even if the query has one.
	NoIdentity bool
}

// Read extracts a query's attributes. It returns false if proxies reject the path.
func (f *Facts) Read(q *Query, w RuleScope) bool {
	f.query = *q
	f.serverName = lower(q.Peer.ServerName)
	f.source = q.Peer.Source.Unmap()
	f.remote = q.Peer.Remote.Unmap()
	if !f.remote.IsValid() {
		f.remote = f.source
	}
	f.workload = q.Capability == Ztunnel
	if !w.NoIdentity {
		f.dns = q.Peer.DNS
		f.tls = q.Peer.encrypted()
	}
	if id := q.Peer.ID; !id.IsZero() && !w.NoIdentity {
		f.principal = id.String()[len(scheme):]
		f.domain = id.Domain().String()
		var ok bool
		f.namespace, f.account, ok = id.Workload()
		f.odd = !f.workload && (!ok || f.namespace == "ns")
		f.untrustedDomain = f.workload && !slices.Contains(w.Domains, f.domain) && !slices.Contains(w.Federated, f.domain)
	}
	if q.Request == nil {
		return true
	}
	f.headers = q.Request.Headers
	f.host = lower(q.Request.Host)
	f.decoded = false
	var ok bool
	f.path, ok = NormalizePath(q.Request.Path, w.Paths)
	return ok
}

// Path returns the request's normalized path.
func (f *Facts) Path() string { return f.path }

// Early makes rules match the original headers, from before token verification.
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

// condition is a compiled Match.
type condition struct {
	match *Match
	// values and not are the match's values. Exact ones are put in a map if there are many.
	values, not valueSet
	name        string // of a header, in lower case
}

// valueSet is a list of values, prepared for matching. A value is either in list or in exact.
type valueSet struct {
	list  []Value
	exact map[string]struct{}
}

// manyValues is the number of exact values from which a map is faster than a linear scan.
const manyValues = 8

// compileValues prepares the values of a field. Service accounts and request principals always stay in the list,
// because they are compared in two parts.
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
	literal := func(v Value) bool { return v.Type == Exact && !v.AnyCase && !v.AnyPort }
	n := collect.Count(values, literal)
	if n < manyValues {
		return s
	}
	var rest []Value
	s.exact = make(map[string]struct{}, n)
	for _, v := range s.list {
		if literal(v) {
			s.exact[v.Text] = struct{}{}
		} else {
			rest = append(rest, v)
		}
	}
	s.list = rest
	return s
}

// CompiledRules is a compiled rule.
type CompiledRules struct {
	Policy int // the caller's index of the policy
	Index  int // in the policy
	from   [][]condition
	to     [][]condition
	when   []condition
}

// CompileRules compiles a rule, which must have passed Check.
func CompileRules(policy, index int, r Rule) CompiledRules {
	return CompiledRules{
		Policy: policy, Index: index,
		from: collect.Map(r.From, compileClause), to: collect.Map(r.To, compileClause), when: compileClause(r.When),
	}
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

// some reports whether one of the clauses holds, or there are none.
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

// holds reports whether a query meets the condition: it fits one of the values, if there are any, and no excluded one.
func (c *condition) holds(f *Facts) bool {
	included := len(c.match.Values) == 0 || c.fits(&c.values, f)
	return included && (len(c.match.Not) == 0 || !c.fits(&c.not, f))
}

// fits reports whether the query's field matches one of the values.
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
		named := f.domain != "" && s.text(f.domain)
		return named && (!f.untrustedDomain || s.butSuffix(f.domain))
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

// fitsRequest is fits for HTTP fields.
func (c *condition) fitsRequest(s *valueSet, f *Facts) bool {
	r := f.query.Request
	switch m := c.match; m.Field {
	case FieldHost:
		return f.host != "" && s.text(f.host)
	case FieldMethod:
		return r.Method != "" && s.text(r.Method)
	case FieldPath:
		path := f.pathIn(m.PathForm())
		return path != "" && s.text(path)
	case FieldHeader:
		return f.hasHeader(c.name, s)
	case FieldRequestPrincipal:
		return s.requestPrincipal(r.Claims)
	case FieldAudience:
		return s.claim(r.Claims["aud"])
	case FieldPresenter:
		return s.claim(r.Claims["azp"])
	case FieldClaim:
		return s.claim(ClaimAt(r.Claims, m.Key))
	}
	return false
}

// text reports whether t matches one of the values.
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

// butSuffix reports whether t matches one of the values other than those of type Suffix.
func (s *valueSet) butSuffix(t string) bool {
	_, is := s.exact[t]
	return is || slices.ContainsFunc(s.list, func(v Value) bool { return v.Type != Suffix && v.fits(t) })
}

func (v *Value) fits(t string) bool {
	if v.AnyCase || v.AnyPort {
		return v.fitsSpelled(t)
	}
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

// inNamespace reports whether the ID stands for one of the namespaces. For ztunnel, it must be a workload ID.
func (f *Facts) inNamespace(s *valueSet) bool {
	if !f.odd {
		return f.namespace != "" && s.text(f.namespace)
	}
	for namespace := range idpath.Namespaces(f.principal[len(f.domain):]) {
		if s.text(namespace) {
			return true
		}
	}
	return false
}

// isAccount reports whether the ID stands for one of the accounts.
func (f *Facts) isAccount(s *valueSet) bool {
	if f.principal == "" {
		return false
	}
	for i := range s.list {
		namespace, name, _ := strings.Cut(s.list[i].Text, "/")
		matches := f.namespace == namespace && f.account == name
		if f.odd {
			matches = idpath.HasAccount(f.principal[len(f.domain):], namespace, name)
		}
		if matches {
			return true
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

// hasHeader tests each value of the named header (in lower case) separately, as Envoy 1.40 does with
// rbac_match_headers_individually; older versions join them with commas. An empty header counts as present.
func (f *Facts) hasHeader(name string, s *valueSet) bool {
	values := f.header(name)
	if len(values) == 0 {
		return false
	}
	anyValue := slices.ContainsFunc(s.list, func(v Value) bool { return v.Type == Present })
	return anyValue || slices.ContainsFunc(values, s.text)
}

// header returns the values of a header. For a pseudo-header, the result is valid only until the next call.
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

// pathWithQuery returns the path as a proxy sees it when it matches headers.
func (f *Facts) pathWithQuery() string {
	if i := strings.IndexByte(f.query.Request.Path, '?'); i >= 0 {
		return f.path + f.query.Request.Path[i:]
	}
	return f.path
}

// requestPrincipal compares issuer and subject separately, as Envoy does. The value is split at its last slash.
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

// claim tests a string, or each string in a list.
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

// ClaimAt returns the claim at a path of names.
func ClaimAt(claims map[string]any, path []string) any {
	var v any = claims
	for _, name := range path {
		m, _ := v.(map[string]any)
		v = m[name]
	}
	return v
}
