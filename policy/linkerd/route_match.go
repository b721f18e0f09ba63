package linkerd

import (
	"cmp"
	"encoding/json/jsontext"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/chancery-project/chancery/policy"
)

// namedMatch is a header or query parameter in a match or a filter.
type namedMatch struct {
	Type  string `json:"type"`
	Name  string `json:"name"`
	Value string `json:"value"`
}

// maxValue is the Gateway API's limit on a header value, and more than its others.
const maxValue = 4096

var methods = []string{"GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"}

func (p *parser) httpMatch(field string, data []byte) policy.RouteMatch {
	var m struct {
		Path *struct {
			Type  string `json:"type"`
			Value string `json:"value"`
		} `json:"path"`
		Method  string       `json:"method"`
		Headers []namedMatch `json:"headers"`
		Query   []namedMatch `json:"queryParams"`
	}
	p.decode(field, data, &m)
	out := policy.RouteMatch{Method: m.Method, Headers: p.headers(field+".headers", m.Headers)}
	if m.Method != "" && !slices.Contains(methods, m.Method) {
		p.fail(field+".method", "%s", notOneOf(m.Method, methods))
	}
	if m.Path != nil {
		out.Path = p.value(field+".path", cmp.Or(m.Path.Type, "PathPrefix"), cmp.Or(m.Path.Value, "/"), "PathPrefix")
		if out.Path.Type != policy.Regex {
			p.path(field+".path.value", out.Path.Text)
		}
	}
	for i, q := range m.Query {
		at := index(field+".queryParams", i)
		if q.Name == "" {
			p.fail(at+".name", "is missing")
		}
		out.Query = append(out.Query, policy.NamedValue{Name: q.Name, Value: p.value(at, q.Type, q.Value)})
	}
	return out
}

func (p *parser) path(field, path string) {
	if !strings.HasPrefix(path, "/") || strings.ContainsAny(path, "?# ") {
		p.fail(field, "invalid path %q; it should start with / and have no query, fragment or space", clip(path))
	}
}

func (p *parser) grpcMatch(field string, data []byte) policy.RouteMatch {
	var m struct {
		Method struct {
			Type    string `json:"type"`
			Service string `json:"service"`
			Method  string `json:"method"`
		} `json:"method"`
		Headers []namedMatch `json:"headers"`
	}
	p.decode(field, data, &m)
	if t := m.Method.Type; t != "" && t != "Exact" {
		p.fail(field+".method.type", "is %q; only Exact is supported", clip(t))
	}
	if both := m.Method.Service + m.Method.Method; strings.Contains(both, "/") || len(both) > maxValue {
		p.fail(field+".method", "service and method should be short names without /")
	}
	return policy.RouteMatch{
		RPC:     &policy.RPC{Service: m.Method.Service, Method: m.Method.Method},
		Headers: p.headers(field+".headers", m.Headers),
	}
}

func (p *parser) headers(field string, all []namedMatch) (out []policy.NamedValue) {
	for i, h := range all {
		at := index(field, i)
		p.header(at, h.Name, h.Value)
		out = append(out, policy.NamedValue{Name: strings.ToLower(h.Name), Value: p.value(at, h.Type, h.Value)})
	}
	return out
}

func (p *parser) header(field, name, value string) {
	if !httpguts.ValidHeaderFieldName(name) {
		p.fail(field+".name", "invalid header name %q", clip(name))
	}
	if !httpguts.ValidHeaderFieldValue(value) {
		p.fail(field+".value", "invalid header value %q", clip(value))
	}
}

// value reads a match of type Exact (the default), RegularExpression, or the given prefix type.
func (p *parser) value(field, kind, text string, prefix ...string) policy.Value {
	v := policy.Value{Type: policy.Exact, Text: text}
	switch {
	case text == "" || len(text) > maxValue:
		p.fail(field+".value", "has %d bytes; it should have 1 to %d", len(text), maxValue)
	case kind == "RegularExpression":
		v.Type = policy.Regex
		if err := checkRegex(text); err != nil {
			p.fail(field+".value", "%.200s", err)
		}
	case slices.Contains(prefix, kind):
		v.Type = policy.Prefix
	case kind != "" && kind != "Exact":
		p.fail(field+".type", "%s", notOneOf(kind, append(prefix, "Exact", "RegularExpression")))
	}
	return v
}

// filter is a route's filter. The raw fields are only checked for their presence.
type filter struct {
	Type    string `json:"type"`
	Headers *struct {
		Add    []namedMatch `json:"add"`
		Set    []namedMatch `json:"set"`
		Remove []string     `json:"remove"`
	} `json:"requestHeaderModifier"`
	Redirect *redirect `json:"requestRedirect"`

	Response  jsontext.Value `json:"responseHeaderModifier"`
	Mirror    jsontext.Value `json:"requestMirror"`
	Rewrite   jsontext.Value `json:"urlRewrite"`
	Extension jsontext.Value `json:"extensionRef"`
	CORS      jsontext.Value `json:"cors"`
	Auth      jsontext.Value `json:"externalAuth"`
}

type redirect struct {
	Scheme string `json:"scheme"`
	Host   string `json:"hostname"`
	Port   uint16 `json:"port"`
	Status int    `json:"statusCode"`
	Path   struct {
		Type   string `json:"type"`
		Full   string `json:"replaceFullPath"`
		Prefix string `json:"replacePrefixMatch"`
	} `json:"path"`
}

// filter parses a route's filter. It returns false for one that is unsupported or has no effect on inbound traffic.
func (p *parser) filter(field string, f *filter) (out policy.RouteFilter, ok bool) {
	isSet := func(v jsontext.Value) bool { return len(v) > 0 && v.Kind() != 'n' }
	switch {
	case slices.ContainsFunc([]jsontext.Value{f.Mirror, f.Rewrite, f.Extension, f.CORS, f.Auth}, isSet):
		p.fail(field, "a filter with requestMirror, urlRewrite, extensionRef, cors or externalAuth is unsupported; %s",
			supported)
		return out, false
	case f.Headers != nil && f.Type != "RequestHeaderModifier", f.Redirect != nil && f.Type != "RequestRedirect":
		p.fail(field, "a filter of type %q has the settings of another type", clip(f.Type))
		return out, false
	case f.Type == "RequestHeaderModifier" && f.Headers != nil:
		field += ".requestHeaderModifier"
		out.Add = p.headers(field+".add", f.Headers.Add)
		out.Set = p.headers(field+".set", f.Headers.Set)
		out.Remove = f.Headers.Remove
		for i, name := range out.Remove {
			if !httpguts.ValidHeaderFieldName(name) {
				p.fail(index(field+".remove", i), "invalid header name %q", clip(name))
			}
		}
	case f.Type == "RequestRedirect" && f.Redirect != nil && p.out.Ref.Kind == KindHTTPRoute:
		field += ".requestRedirect"
		out.Redirect = p.redirect(field, f.Redirect)
	case f.Type == "ResponseHeaderModifier":
		p.warn(field, "has no effect on a Server")
		return out, false
	default:
		p.fail(field, "a filter of type %q is unsupported or lacks its settings; %s", clip(f.Type), supported)
		return out, false
	}
	if restricts(out) {
		p.warn(field, "only Linkerd's proxy applies it; Envoy denies the requests that the rule matches")
	} else {
		p.warn(field, "only Linkerd's proxy applies it; Envoy forwards an authorized request unchanged")
	}
	return out, true
}

const supported = "a Server's route can have RequestHeaderModifier and, for HTTP, RequestRedirect"

// restricts reports whether a filter keeps a request, or a header that the client chose, from the application.
func restricts(f policy.RouteFilter) bool { return f.Redirect != nil || len(f.Set)+len(f.Remove) > 0 }

func (p *parser) redirect(field string, r *redirect) *policy.Redirect {
	if r.Scheme != "" && r.Scheme != "http" && r.Scheme != "https" {
		p.fail(field+".scheme", "%s", notOneOf(r.Scheme, []string{"http", "https"}))
	}
	if r.Status != 0 && (r.Status < 301 || r.Status > 308) {
		p.fail(field+".statusCode", "is %d; it should be 301 to 308", r.Status)
	}
	if r.Host != "" {
		p.name(field+".hostname", r.Host)
	}
	switch r.Path.Type {
	case "":
	case "ReplaceFullPath":
		p.path(field+".path.replaceFullPath", r.Path.Full)
		r.Path.Prefix = ""
	case "ReplacePrefixMatch":
		p.path(field+".path.replacePrefixMatch", r.Path.Prefix)
		r.Path.Full = ""
	default:
		p.fail(field+".path.type", "%s", notOneOf(r.Path.Type, []string{"ReplaceFullPath", "ReplacePrefixMatch"}))
	}
	return &policy.Redirect{
		Scheme: r.Scheme, Host: r.Host, Port: r.Port, Status: r.Status, FullPath: r.Path.Full,
		PathPrefix: r.Path.Prefix,
	}
}
