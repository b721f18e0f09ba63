package envoytest

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"sync"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	uritemplatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/path/match/uri_template/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
)

// lower converts only ASCII letters to lower case, as Envoy does.
func lower(s string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, s)
}

// expressions caches compiled regular expressions, because tests repeat the same ones.
var expressions sync.Map

// expression returns a regular expression that has to match the whole of a text.
func expression(text string) (*regexp.Regexp, error) {
	if r, ok := expressions.Load(text); ok {
		return r.(*regexp.Regexp), nil
	}
	r, err := regexp.Compile(`\A(?:` + text + `)\z`)
	if err != nil {
		return nil, err
	}
	expressions.Store(text, r)
	return r, nil
}

// checkString rejects matchers that Envoy would reject, for when there is no value to match.
func checkString(m *matcherv3.StringMatcher) error {
	_, err := matchString(m, "")
	return err
}

func matchString(m *matcherv3.StringMatcher, s string) (bool, error) {
	fold := func(s string) string { return s }
	if m.GetIgnoreCase() {
		fold = lower
	}
	s = fold(s)
	switch p := m.GetMatchPattern().(type) {
	case *matcherv3.StringMatcher_Exact:
		return s == fold(p.Exact), nil
	case *matcherv3.StringMatcher_Prefix:
		if p.Prefix == "" {
			return false, errors.New("empty prefix: Envoy rejects such a match")
		}
		return strings.HasPrefix(s, fold(p.Prefix)), nil
	case *matcherv3.StringMatcher_Suffix:
		if p.Suffix == "" {
			return false, errors.New("empty suffix: Envoy rejects such a match")
		}
		return strings.HasSuffix(s, fold(p.Suffix)), nil
	case *matcherv3.StringMatcher_Contains:
		if p.Contains == "" {
			return false, errors.New("empty contains: Envoy rejects such a match")
		}
		return strings.Contains(s, fold(p.Contains)), nil
	case *matcherv3.StringMatcher_SafeRegex:
		if m.GetIgnoreCase() {
			return false, errors.New("ignore_case with a regular expression: Envoy rejects such a match")
		}
		r, err := expression(p.SafeRegex.GetRegex())
		if err != nil {
			return false, err
		}
		return r.MatchString(s), nil
	}
	return false, fmt.Errorf("string match type %T is not supported", m.GetMatchPattern())
}

// header matches each value of a repeated header separately, and one is enough, as Envoy does with
// rbac_match_headers_individually. An absent header matches only an absence match.
func (t *traffic) header(m *routev3.HeaderMatcher) (bool, error) {
	values := t.headerValues(m.GetName())
	switch p := m.GetHeaderMatchSpecifier().(type) {
	case *routev3.HeaderMatcher_PresentMatch:
		return (len(values) > 0 == p.PresentMatch) != m.GetInvertMatch(), nil
	case *routev3.HeaderMatcher_StringMatch:
		if len(values) == 0 && !m.GetTreatMissingHeaderAsEmpty() {
			return false, checkString(p.StringMatch)
		}
		if len(values) == 0 {
			values = []string{""}
		}
		if m.GetInvertMatch() {
			return false, errors.New("invert_match is not supported")
		}
		return some(values, func(v string) (bool, error) { return matchString(p.StringMatch, v) })
	}
	return false, fmt.Errorf("header match type %T is not supported", m.GetHeaderMatchSpecifier())
}

func (t *traffic) headerValues(name string) []string {
	if !t.http {
		return nil // RBAC on a connection has an empty set of headers
	}
	switch name = lower(name); name {
	case ":method":
		return []string{t.Request.Method}
	case ":authority", "host":
		return []string{t.Request.Host}
	case ":path":
		return []string{t.path}
	case ":scheme":
		if !t.tls() {
			return []string{"http"}
		}
		return []string{"https"}
	}
	return t.headers[name]
}

func withoutQuery(path string) string {
	if i := strings.IndexAny(path, "?#"); i >= 0 {
		return path[:i]
	}
	return path
}

func (t *traffic) urlPath(m *matcherv3.PathMatcher) (bool, error) {
	if m.GetPath() == nil {
		return false, errors.New("path match without a path: Envoy rejects such a match")
	}
	if !t.http {
		return false, checkString(m.GetPath())
	}
	return matchString(m.GetPath(), withoutQuery(t.path))
}

// literal are the characters that a wildcard of a template takes, as Envoy documents them.
const literal = `a-zA-Z0-9\-._~%!$&'()*+,;:@=`

// uriTemplate matches the path against a template, which it turns into a regular expression. "*" is one segment that is
// not empty, and "**" is any number of segments. Named variables, such as "{name}", are not supported.
func (t *traffic) uriTemplate(e *corev3.TypedExtensionConfig) (bool, error) {
	var m uritemplatev3.UriTemplateMatchConfig
	if err := unpack(e.GetTypedConfig(), &m); err != nil {
		return false, err
	}
	if !strings.HasPrefix(m.GetPathTemplate(), "/") || strings.ContainsAny(m.GetPathTemplate(), "{}") {
		return false, fmt.Errorf("path template %q is not supported", m.GetPathTemplate())
	}
	var text strings.Builder
	wide := false
	for i, segment := range strings.Split(m.GetPathTemplate()[1:], "/") {
		text.WriteString("/")
		switch {
		case strings.HasPrefix(segment, "*") && wide:
			return false, fmt.Errorf("path template %q has a wildcard after **: Envoy rejects such a template",
				m.GetPathTemplate())
		case strings.HasPrefix(segment, "**"):
			wide = true
			text.WriteString("[" + literal + "/]*" + regexp.QuoteMeta(segment[2:]))
		case strings.HasPrefix(segment, "*"):
			text.WriteString("[" + literal + "]+" + regexp.QuoteMeta(segment[1:]))
		case strings.Contains(segment, "*"), segment == "" && i < strings.Count(m.GetPathTemplate(), "/")-1:
			return false, fmt.Errorf("path template %q: Envoy rejects such a template", m.GetPathTemplate())
		default:
			text.WriteString(regexp.QuoteMeta(segment))
		}
	}
	r, err := expression(text.String())
	if err != nil || !t.http {
		return false, err
	}
	return r.MatchString(withoutQuery(t.path)), nil
}

func inRange(c *corev3.CidrRange, a netip.Addr) (bool, error) {
	ip, err := netip.ParseAddr(c.GetAddressPrefix())
	if err != nil {
		return false, err
	}
	p, err := ip.Prefix(int(c.GetPrefixLen().GetValue()))
	if err != nil {
		return false, err
	}
	return p.Contains(a.Unmap()), nil
}
