package policy

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/re2"
)

// Regex is the type of a Value that is a regular expression over the whole text. Only routes have it.
const Regex = "regex"

// Route is a class of HTTP or gRPC requests. A request belongs to the one route that matches it most specifically.
type Route struct {
	Ref Ref `json:"ref"`
	// Hosts are exact names or *.SUFFIX, in lower case. None: any.
	Hosts []string `json:"hosts,omitempty"`
	// Rules: one that matches is enough.
	Rules []RouteRule `json:"rules,omitempty"`
	// Grants are in addition to the port's.
	Grants []*Grant `json:"grants,omitempty"`
}

// RouteRule matches if one of Matches does, or if there are none. Only Linkerd's proxy applies the filters.
type RouteRule struct {
	Matches []RouteMatch  `json:"matches,omitempty"`
	Filters []RouteFilter `json:"-"`
	// LinkerdOnly marks a rule whose filters restrict requests. Other proxies deny what it matches.
	LinkerdOnly bool `json:"-"`
}

// RouteMatch matches if all of its conditions do.
type RouteMatch struct {
	// Path is Exact, Regex, or a Prefix of whole segments. Zero: any.
	Path    Value        `json:"path,omitzero"`
	Method  string       `json:"method,omitempty"`
	Headers []NamedValue `json:"headers,omitempty"` // names in lower case
	Query   []NamedValue `json:"query,omitempty"`
	// RPC replaces Path and Method in a gRPC route.
	RPC *RPC `json:"rpc,omitempty"`
}

// NamedValue is a condition on a header or query parameter, of type Exact or Regex.
type NamedValue struct {
	Name  string `json:"name"`
	Value Value  `json:"value"`
}

// RPC selects gRPC calls. An empty field matches any.
type RPC struct {
	Service string `json:"service,omitempty"`
	Method  string `json:"method,omitempty"`
}

// RouteFilter edits an authorized request's headers or, if Redirect is set, answers it.
type RouteFilter struct {
	Add, Set []NamedValue
	Remove   []string
	Redirect *Redirect
}

// Redirect describes an HTTP redirect. Zero fields keep the request's value.
type Redirect struct {
	Scheme, Host         string
	Port                 uint16
	Status               int
	FullPath, PathPrefix string
}

// Selector is one way to match a route, as plain conditions that must all hold.
type Selector struct {
	Route int // index in PortPolicy.Routes
	// Host is an exact name or *.SUFFIX; empty for any. A port and a trailing dot in the request are ignored.
	Host string
	// Paths: one must match, if there are any. Prefix is a plain string prefix here.
	Paths          []Value
	Method         string
	Headers, Query []NamedValue
	// Unsupported is why the enforcer cannot evaluate a condition, which is then omitted. What the selector matches is
	// denied, because it might belong to this route.
	Unsupported string

	// rank orders selectors, highest first. Its parts are the host, the length of the path or gRPC service, the length
	// of the gRPC method, 1 if there is an HTTP method, the number of headers, and the number of query parameters.
	rank        [6]int
	linkerdOnly bool
}

// WhyLinkerdOnly is the Selector.Unsupported of a rule with LinkerdOnly.
const WhyLinkerdOnly = "only Linkerd's proxy can apply the rule's filters"

// Ranks of paths. A proper prefix has its length as its rank.
const (
	exactPath = math.MaxInt
	wholePath = exactPath - 1 // of a regular expression, and of a prefix that is the whole path
)

// selectors returns the ways to match the routes, most specific first, so that the first match wins. The order is
// that of Linkerd's proxy since edge-26.9.1: by host, exact path, length of the matched path, method, and number of
// headers and of query parameters.
func selectors(routes []*Route) []Selector {
	var all []Selector
	for i, r := range routes {
		hosts := collect.OrZero(r.Hosts)
		for _, rule := range r.Rules {
			for _, s := range rule.selectors() {
				for _, host := range hosts {
					s.Route = i
					s.Host = host
					s.rank[0] = len(host)
					if host != "" && host[0] != '*' {
						s.rank[0] = math.MaxInt
					}
					all = append(all, s)
				}
			}
		}
	}
	slices.SortStableFunc(all, func(x, y Selector) int { return slices.Compare(y.rank[:], x.rank[:]) })
	return all
}

// selectors returns the selectors of a rule, without their route and host. A path prefix gives two, because it matches
// whole segments: /a becomes the exact path /a and the string prefix /a/.
func (r RouteRule) selectors() (all []Selector) {
	for _, m := range collect.OrZero(r.Matches) {
		add := func(path, rpcMethod int, method string, paths ...Value) {
			all = append(all, Selector{
				Paths: paths, Method: method, Headers: m.Headers, Query: m.Query, linkerdOnly: r.LinkerdOnly,
				rank: [6]int{0, path, rpcMethod, min(len(m.Method), 1), len(m.Headers), len(m.Query)},
			})
		}
		switch prefix := strings.TrimRight(m.Path.Text, "/"); {
		case m.RPC != nil:
			add(len(m.RPC.Service), len(m.RPC.Method), "POST", m.RPC.paths()...)
		case m.Path.Type == Exact:
			add(exactPath, 0, m.Method, m.Path)
		case m.Path.Type == Regex:
			add(wholePath, 0, m.Method, m.Path)
		case prefix == "":
			add(wholePath, 0, m.Method, Value{Type: Exact, Text: "/"})
			add(0, 0, m.Method)
		default: // a prefix that is the whole path ties with a regular expression
			add(wholePath, 0, m.Method, Value{Type: Exact, Text: prefix})
			add(len(prefix), 0, m.Method, Value{Type: Prefix, Text: prefix + "/"})
		}
	}
	return all
}

// paths returns the values that match the calls' paths, which have the form /SERVICE/METHOD.
func (r *RPC) paths() []Value {
	path := "/" + r.Service + "/" + r.Method
	switch {
	case r.Service != "" && r.Method != "":
		return []Value{{Type: Exact, Text: path}, {Type: Prefix, Text: path + "/"}}
	case r.Service != "":
		return []Value{{Type: Prefix, Text: path}}
	case r.Method != "":
		return []Value{{Type: Regex, Text: "/[^/]*/" + regexp.QuoteMeta(r.Method) + "(/.*)?"}}
	}
	return []Value{{Type: Regex, Text: "/[^/]*/.*"}}
}

// QueryPattern returns the regular expression over a path and its query that finds an Exact parameter, undecoded. The
// pattern for a=b matches /x?a=b and /x?c=d&a=b&e.
func (v NamedValue) QueryPattern() string {
	value := "=" + regexp.QuoteMeta(v.Value.Text)
	return `[^?]*\?(.*&)?` + regexp.QuoteMeta(v.Name) + value + `(&.*)?`
}

// forEnvoy returns the selector without the conditions that Envoy's RBAC filter cannot evaluate.
func (s Selector) forEnvoy() Selector {
	if s.linkerdOnly {
		s.Unsupported = WhyLinkerdOnly
	}
	tooLarge := func(v Value) bool {
		large := v.Type == Regex && !re2.Fits(v.Text)
		if large {
			s.Unsupported = fmt.Sprintf("the regular expression %.80q exceeds Envoy's size limit", v.Text)
		}
		return large
	}
	if slices.ContainsFunc(s.Paths, tooLarge) {
		s.Paths = nil
	}
	s.Headers = slices.DeleteFunc(slices.Clone(s.Headers), func(h NamedValue) bool { return tooLarge(h.Value) })
	var query []NamedValue
	for _, q := range s.Query {
		if q.Value.Type != Exact || url.QueryEscape(q.Name+q.Value.Text) != q.Name+q.Value.Text ||
			!re2.Fits(q.QueryPattern()) {
			s.Unsupported = fmt.Sprintf(
				"Envoy matches the query parameter %.80q only by a short, exact value that needs no encoding", q.Name)
			continue
		}
		query = append(query, q)
	}
	s.Query = query
	return s
}

// patterns holds compiled regular expressions by their text.
type patterns map[string]*regexp.Regexp

// add compiles the selector's expressions, which have passed Route.check.
func (p patterns) add(s *Selector) {
	values := slices.Clone(s.Paths)
	for _, v := range slices.Concat(s.Headers, s.Query) {
		values = append(values, v.Value)
	}
	for _, v := range values {
		if v.Type == Regex && p[v.Text] == nil {
			p[v.Text] = regexp.MustCompile(anchored(v.Text))
		}
	}
}

func anchored(expr string) string { return "^(?:" + expr + ")$" }

// CheckRegex validates a route's regular expression.
func CheckRegex(expr string) error {
	_, err := regexp.Compile(expr)
	if err == nil {
		_, err = regexp.Compile(anchored(expr)) // \Q can swallow the anchor
	}
	return err
}

func (p patterns) fits(v Value, text string) bool {
	if v.Type == Regex {
		return p[v.Text].MatchString(text)
	}
	return v.fits(text)
}

// matches reports whether a request matches. Linkerd's proxy decodes the query, and Envoy does not.
func (s *Selector) matches(f *Facts, p patterns) bool {
	r := f.query.Request
	if s.Method != "" && s.Method != r.Method {
		return false
	}
	if s.Host != "" && !new(s.HostValue()).fits(f.host) {
		return false
	}
	if len(s.Paths) > 0 && !slices.ContainsFunc(s.Paths, func(v Value) bool { return p.fits(v, f.path) }) {
		return false
	}
	for _, h := range s.Headers {
		if !slices.ContainsFunc(f.header(h.Name), func(value string) bool { return p.fits(h.Value, value) }) {
			return false
		}
	}
	_, query, _ := strings.Cut(r.Path, "?")
	for _, q := range s.Query {
		found := false
		for pair := range strings.SplitSeq(query, "&") {
			name, value, complete := strings.Cut(pair, "=")
			if f.query.Capability == Linkerd {
				name = decodeQuery(name)
				value = decodeQuery(value)
				complete = true
			}
			if !found && complete && name == q.Name {
				found = p.fits(q.Value, value)
			}
		}
		if !found {
			return false
		}
	}
	return true
}

func decodeQuery(s string) string {
	decoded, _ := url.QueryUnescape(s)
	return cmp.Or(decoded, s)
}

// HostValue returns the value that matches the selector's Host in a request's host, which is in lower case.
func (s *Selector) HostValue() Value {
	v := StringValue(s.Host)
	v.AnyPort = true
	return v
}

func (r *Route) check() error {
	if slices.ContainsFunc(r.Hosts, func(h string) bool { return strings.TrimPrefix(h, "*") == "" }) {
		return errors.New("a host is empty")
	}
	for _, rule := range r.Rules {
		for _, m := range rule.Matches {
			if err := checkRouteValue(m.Path, "", Exact, Prefix, Regex); err != nil {
				return err
			}
			for _, v := range slices.Concat(m.Headers, m.Query) {
				if v.Name == "" {
					return errors.New("a header or query parameter has no name")
				}
				if err := checkRouteValue(v.Value, Exact, Regex); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func checkRouteValue(v Value, types ...string) error {
	switch {
	case !slices.Contains(types, v.Type):
		return fmt.Errorf("a value has the unsupported type %.80q", v.Type)
	case len(v.Text) > maxString:
		return fmt.Errorf("a value has %d bytes; at most %d are allowed", len(v.Text), maxString)
	case v.Type == Regex:
		return CheckRegex(v.Text)
	}
	return nil
}
