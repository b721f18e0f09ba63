package envoy

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	templatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/path/match/uri_template/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// TokenMetadata is the metadata namespace of claims. jwt_authn uses it whatever the filter is named.
const TokenMetadata = "envoy.filters.http.jwt_authn"

const (
	scheme = "spiffe://"
	// anything matches any non-empty string. Certificates and request lines have no line breaks, but a claim may.
	anything      = ".+"
	anythingLines = "(?s).+"
)

// isPermission reports whether a field belongs to Envoy's permissions rather than its principals.
func isPermission(f policy.Field) bool {
	switch f {
	case policy.FieldHost, policy.FieldMethod, policy.FieldPath, policy.FieldPort,
		policy.FieldDestinationIP, policy.FieldSNI, policy.FieldMetadata:
		return true
	}
	return false
}

// permission returns a permission that matches any of the values.
func (w writer) permission(m policy.Match, values []policy.Value) (*rbacv3.Permission, error) {
	if form := m.PathForm(); form != "" {
		return decodedPath(form, values)
	}
	if m.Field == policy.FieldMetadata {
		v, err := metadataValues(values)
		if err != nil {
			return nil, err
		}
		if len(m.Key) != 2 {
			return nil, fmt.Errorf("key has %d parts; it should be a filter and a key", len(m.Key))
		}
		//lint:ignore SA1019 as in claimOf
		return &rbacv3.Permission{Rule: &rbacv3.Permission_Metadata{Metadata: rbacMetadata(m.Key[0], v, m.Key[1])}}, nil
	}
	or, err := collect.TryMap(spelledOut(values...), func(v policy.Value) (*rbacv3.Permission, error) {
		return w.permissionValue(m, v)
	})
	if err != nil {
		return nil, err
	}
	return &rbacv3.Permission{Rule: &rbacv3.Permission_OrRules{OrRules: &rbacv3.Permission_Set{Rules: or}}}, nil
}

// permissionValue returns the permission for one value of a match.
func (w writer) permissionValue(m policy.Match, v policy.Value) (*rbacv3.Permission, error) {
	switch m.Field {
	case policy.FieldPort:
		if v.Type != policy.Port {
			return nil, badType(v)
		}
		if w.port != 0 { // the enforcer listens on a different port
			return anyPermission(v.Number == w.port), nil
		}
		return &rbacv3.Permission{Rule: &rbacv3.Permission_DestinationPort{DestinationPort: uint32(v.Number)}}, nil
	case policy.FieldDestinationIP:
		r, err := cidr(v)
		return &rbacv3.Permission{Rule: &rbacv3.Permission_DestinationIp{DestinationIp: r}}, err
	case policy.FieldSNI:
		s, err := text(v, "", anything)
		return &rbacv3.Permission{Rule: &rbacv3.Permission_RequestedServerName{RequestedServerName: s}}, err
	case policy.FieldHost:
		v.AnyCase = true
		h, err := header(":authority", v)
		return &rbacv3.Permission{Rule: &rbacv3.Permission_Header{Header: h}}, err
	case policy.FieldMethod:
		h, err := header(":method", v)
		return &rbacv3.Permission{Rule: &rbacv3.Permission_Header{Header: h}}, err
	case policy.FieldHeader: // see writer.permissions
		h, err := header(m.Key[0], v)
		return &rbacv3.Permission{Rule: &rbacv3.Permission_Header{Header: h}}, err
	case policy.FieldPath:
		return path(v)
	}
	return nil, fmt.Errorf("no Envoy permission exists for field %s", m.Field)
}

// path matches without query and fragment, as Envoy does for both forms.
func path(v policy.Value) (*rbacv3.Permission, error) {
	if v.Type != policy.Template {
		s, err := text(v, "", anything)
		return pathRule(s), err
	}
	t := strings.NewReplacer("{**}", "**", "{*}", "*").Replace(v.Text)
	a, err := anypb.New(&templatev3.UriTemplateMatchConfig{PathTemplate: t})
	config := &corev3.TypedExtensionConfig{Name: "uri-template", TypedConfig: a}
	return &rbacv3.Permission{Rule: &rbacv3.Permission_UriTemplate{UriTemplate: config}}, err
}

// principal returns a principal that matches any of the values.
func (w writer) principal(m policy.Match, values []policy.Value) (*rbacv3.Principal, error) {
	switch m.Field {
	case policy.FieldAudience:
		return claim(values, "aud")
	case policy.FieldPresenter:
		return claim(values, "azp")
	case policy.FieldClaim:
		return claim(values, m.Key...)
	}
	or, err := collect.TryMap(spelledOut(values...), func(v policy.Value) (*rbacv3.Principal, error) {
		return w.principalValue(m, v)
	})
	if err != nil {
		return nil, err
	}
	if m.Field == policy.FieldRequestPrincipal && len(or) == 1 {
		return or[0], nil
	}
	return orIDs(or), nil
}

// principalValue returns the principal for one value of a match.
func (w writer) principalValue(m policy.Match, v policy.Value) (*rbacv3.Principal, error) {
	if w.direct && m.Field == policy.FieldRemoteIP {
		m.Field = policy.FieldSourceIP
	}
	switch m.Field {
	case policy.FieldPrincipal, policy.FieldNamespace, policy.FieldServiceAccount, policy.FieldTrustDomain:
		return rbacIdentity(m.Field, v)
	case policy.FieldSourceIP:
		r, err := cidr(v)
		return &rbacv3.Principal{Identifier: &rbacv3.Principal_DirectRemoteIp{DirectRemoteIp: r}}, err
	case policy.FieldRemoteIP:
		r, err := cidr(v)
		return &rbacv3.Principal{Identifier: &rbacv3.Principal_RemoteIp{RemoteIp: r}}, err
	case policy.FieldRequestPrincipal:
		return requestPrincipal(v)
	case policy.FieldHeader:
		if len(m.Key) != 1 || m.Key[0] == "" {
			return nil, fmt.Errorf("key has %d parts; it should be a header name", len(m.Key))
		}
		h, err := header(m.Key[0], v)
		return &rbacv3.Principal{Identifier: &rbacv3.Principal_Header{Header: h}}, err
	}
	return nil, fmt.Errorf("no Envoy principal exists for field %s", m.Field)
}

// requestPrincipal matches issuer and subject separately, because Envoy has them as two claims.
func requestPrincipal(v policy.Value) (*rbacv3.Principal, error) {
	iss, sub := v.RequestPrincipal()
	issuer, issErr := text(iss, "", anythingLines)
	subject, subErr := text(sub, "", anythingLines)
	if err := cmp.Or(issErr, subErr); err != nil {
		return nil, err
	}
	return andIDs([]*rbacv3.Principal{claimOf(stringValue(issuer), "iss"), claimOf(stringValue(subject), "sub")}), nil
}

// claim matches a string, or a list that contains it.
func claim(values []policy.Value, path ...string) (*rbacv3.Principal, error) {
	if len(path) == 0 {
		return nil, fmt.Errorf("claim has no name")
	}
	or := make([]*matcherv3.ValueMatcher, 0, len(values))
	for _, v := range values {
		s, err := text(v, "", anythingLines)
		if err != nil {
			return nil, err
		}
		or = append(or, stringValue(s))
	}
	one := orValues(or)
	return claimOf(orValues([]*matcherv3.ValueMatcher{listWith(one), one}), path...), nil
}

// claimOf matches a claim of the verified token.
func claimOf(v *matcherv3.ValueMatcher, path ...string) *rbacv3.Principal {
	m := rbacMetadata(TokenMetadata, v, append([]string{"payload"}, path...)...)
	//lint:ignore SA1019 Istio writes this field, and Envoys of last year know no other
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_Metadata{Metadata: m}}
}

// metadataValues matches a string; [TEXT] matches a list that contains it.
func metadataValues(values []policy.Value) (*matcherv3.ValueMatcher, error) {
	or := make([]*matcherv3.ValueMatcher, 0, len(values))
	for _, v := range values {
		list := v.Type == policy.Exact && strings.HasPrefix(v.Text, "[") && strings.HasSuffix(v.Text, "]")
		if list {
			v.Text = v.Text[1 : len(v.Text)-1]
		}
		s, err := text(v, "", anythingLines)
		if err != nil {
			return nil, err
		}
		one := stringValue(s)
		if list {
			one = listWith(one)
		}
		or = append(or, one)
	}
	return orValues(or), nil
}

func listWith(one *matcherv3.ValueMatcher) *matcherv3.ValueMatcher {
	return &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_ListMatch{
		ListMatch: &matcherv3.ListMatcher{MatchPattern: &matcherv3.ListMatcher_OneOf{OneOf: one}},
	}}
}

func orValues(or []*matcherv3.ValueMatcher) *matcherv3.ValueMatcher {
	if len(or) == 1 {
		return or[0]
	}
	return &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_OrMatch{OrMatch: &matcherv3.OrMatcher{ValueMatchers: or}}}
}

func stringValue(s *matcherv3.StringMatcher) *matcherv3.ValueMatcher {
	return &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_StringMatch{StringMatch: s}}
}

func rbacMetadata(filter string, v *matcherv3.ValueMatcher, path ...string) *matcherv3.MetadataMatcher {
	m := &matcherv3.MetadataMatcher{Filter: filter, Value: v}
	for _, key := range path {
		segment := &matcherv3.MetadataMatcher_PathSegment_Key{Key: key}
		m.Path = append(m.Path, &matcherv3.MetadataMatcher_PathSegment{Segment: segment})
	}
	return m
}

// substring is the type of a value that matches anywhere in a text. Only spelledOut returns it.
const substring = "substring"

// spelledOut replaces each value that has AnyPort with four that need no regular expression: the name, the name with a
// final dot, and each of these before a colon.
func spelledOut(values ...policy.Value) (out []policy.Value) {
	for _, v := range values {
		if !v.AnyPort {
			out = append(out, v)
			continue
		}
		beforePort := policy.Prefix
		if v.Type == policy.Suffix {
			beforePort = substring
		}
		with := func(kind, end string) policy.Value {
			return policy.Value{Type: kind, Text: v.Text + end, AnyCase: v.AnyCase}
		}
		out = append(out, with(v.Type, ""), with(v.Type, "."), with(beforePort, ":"), with(beforePort, ".:"))
	}
	return out
}

func header(name string, v policy.Value) (*routev3.HeaderMatcher, error) {
	h := &routev3.HeaderMatcher{Name: name}
	if v.Type == policy.Present {
		h.HeaderMatchSpecifier = &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}
		return h, nil
	}
	s, err := text(v, "", "")
	if err != nil {
		return nil, err
	}
	s.IgnoreCase = v.AnyCase
	h.HeaderMatchSpecifier = &routev3.HeaderMatcher_StringMatch{StringMatch: s}
	return h, nil
}

// text returns the string matcher for a value. begin is fixed text that precedes the value, such as "spiffe://".
// present is the regular expression to use for a value of type Present.
func text(v policy.Value, begin, present string) (*matcherv3.StringMatcher, error) {
	if v.Text == "" && v.Type != policy.Present && v.Type != policy.Exact {
		return nil, fmt.Errorf("empty %s", v.Type)
	}
	switch v.Type {
	case policy.Exact:
		return exact(begin + v.Text), nil
	case policy.Prefix:
		return prefix(begin + v.Text), nil
	case policy.Suffix:
		if begin != "" {
			return regex(begin + ".*" + regexp.QuoteMeta(v.Text)), nil
		}
		return suffix(v.Text), nil
	case substring:
		return contains(v.Text), nil
	case policy.Present:
		return regex(present), nil
	}
	return nil, badType(v)
}

func exact(s string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: s}}
}

func prefix(s string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: s}}
}

func suffix(s string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Suffix{Suffix: s}}
}

func regex(s string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: s}}}
}

func cidr(v policy.Value) (*corev3.CidrRange, error) {
	if v.Type != policy.Network || !v.Net.IsValid() {
		return nil, badType(v)
	}
	return &corev3.CidrRange{AddressPrefix: v.Net.Addr().String(), PrefixLen: wrapperspb.UInt32(uint32(v.Net.Bits()))}, nil
}

func badType(v policy.Value) error {
	return fmt.Errorf("value type %q is not allowed here", v.Type)
}
