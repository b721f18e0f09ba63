package envoy

import (
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// decoder returns the filter that computes a path's decoded forms. It has no script unless a rule matches on them.
func (s *stack) decoder() filter {
	lua := new(luav3.Lua)
	if s.decodes {
		lua.DefaultSourceCode = &corev3.DataSource{
			Specifier: &corev3.DataSource_InlineString{InlineString: gateway.DecodeScript},
		}
	}
	return filter{kind: "lua", message: lua}
}

// decodedForm names the decoded form of a path that a match tests. It is empty for any other match.
func decodedForm(m policy.Match) string {
	if m.Field != policy.FieldPath || len(m.Key) == 0 {
		return ""
	}
	return m.Key[0]
}

// decodedPath matches a value with a decoded form of the path. Without the decoder, it matches nothing.
func decodedPath(form string, v policy.Value) (*rbacv3.Permission, error) {
	part := func(key string, m *matcherv3.ValueMatcher) *rbacv3.Permission {
		return &rbacv3.Permission{Rule: &rbacv3.Permission_SourcedMetadata{
			SourcedMetadata: &rbacv3.SourcedMetadata{MetadataMatcher: rbacMetadata(gateway.PathMetadata, m, form, key)},
		}}
	}
	present := &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_PresentMatch{PresentMatch: true}}
	switch v.Type {
	case policy.Present:
		return part(gateway.WholePath, present), nil
	case policy.Exact, policy.Prefix, policy.Suffix:
		s, err := text(v, "", "")
		return part(gateway.WholePath, stringValue(s)), err
	}

	var all []*rbacv3.Permission
	head, tail, several := strings.Cut(v.Text, "{**}")
	segments := strings.Split(head, "/")[1:]
	count := len(segments) + strings.Count(tail, "/")
	if several {
		segments = segments[:max(len(segments)-1, 0)]
	} else {
		all = append(all, notRule(part(strconv.Itoa(count+1), present)))
	}
	all = append(all, part(strconv.Itoa(count), present))
	if tail != "" {
		all = append(all, part(gateway.WholePath, stringValue(suffix(tail))))
	}
	for i, segment := range segments {
		key := strconv.Itoa(i + 1)
		literal, wild := strings.CutPrefix(segment, "{*}")
		same := part(key, stringValue(exact(literal)))
		if wild {
			same = notRule(same) // the wildcard stands for at least one character
		}
		all = append(all, same)
		if wild && literal != "" {
			all = append(all, part(key, stringValue(suffix(literal))))
		}
	}
	return allRules(all...), nil
}
