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

// decodedPath matches values with a decoded form of the path. Without that form, it matches nothing.
func decodedPath(form string, values []policy.Value) (*rbacv3.Permission, error) {
	var or []*rbacv3.Permission
	var whole []*matcherv3.ValueMatcher
	for _, v := range values {
		switch v.Type {
		case policy.Present:
			whole = append(whole, present)
		case policy.Template:
			or = append(or, decodedTemplate(form, v))
		default:
			s, err := text(v, "", "")
			if err != nil {
				return nil, err
			}
			whole = append(whole, stringValue(s))
		}
	}
	if len(whole) > 0 {
		or = append(or, formPart(form, gateway.WholePath, orValues(whole)))
	}
	return anyRule(or), nil
}

var present = &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_PresentMatch{PresentMatch: true}}

// formPart matches one part of a decoded form, which the Lua filter has put into metadata. key is gateway.WholePath or
// the number of a segment, from 1.
func formPart(form, key string, m *matcherv3.ValueMatcher) *rbacv3.Permission {
	return &rbacv3.Permission{Rule: &rbacv3.Permission_SourcedMetadata{
		SourcedMetadata: &rbacv3.SourcedMetadata{MetadataMatcher: rbacMetadata(gateway.PathMetadata, m, form, key)},
	}}
}

// decodedTemplate matches a path template against a decoded form, segment by segment. For /users/{*}, segment 1 must be
// "users", segment 2 must exist and not be empty, and segment 3 must not exist. With {**}, further segments may exist,
// and the text after it must end the path.
func decodedTemplate(form string, v policy.Value) *rbacv3.Permission {
	part := func(key string, m *matcherv3.ValueMatcher) *rbacv3.Permission { return formPart(form, key, m) }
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
	return allRules(all...)
}
