package envoy

import (
	"fmt"
	"regexp"
	"strings"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/re2"
)

// rbacIdentity returns the matcher for a peer identity field: Istio's regular expression, or an equivalent without one
// if that is too long for Envoy.
func rbacIdentity(f policy.Field, v policy.Value) (*rbacv3.Principal, error) {
	switch f {
	case policy.FieldPrincipal:
		return wholeID(v)
	case policy.FieldNamespace:
		return namespace(v)
	case policy.FieldServiceAccount:
		return serviceAccount(v)
	}
	return trustDomain(v)
}

// authenticated matches a peer whose certificate has a name that s matches. With nil, it matches any TLS connection.
func authenticated(s *matcherv3.StringMatcher) *rbacv3.Principal {
	name := &rbacv3.Principal_Authenticated{PrincipalName: s}
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_Authenticated_{Authenticated: name}}
}

// all matches if every matcher does.
func all(of ...*matcherv3.StringMatcher) *rbacv3.Principal {
	return andIDs(collect.Map(of, authenticated))
}

// wholeID matches a principal, which is a SPIFFE ID without its scheme.
func wholeID(v policy.Value) (*rbacv3.Principal, error) {
	s, err := text(v, scheme, scheme+anything) // Envoy also tries DNS SANs and the subject
	if err != nil {
		return nil, err
	}
	if fits(s) {
		return authenticated(s), nil
	}
	// Only a suffix can be too long. Match it without a regular expression, and exclude the IDs in which it would begin
	// inside the scheme: the suffix "/a.example/x" must not match spiffe://a.example/x.
	p := all(prefix(scheme), suffix(v.Text))
	for n := 1; n <= min(len(scheme), len(v.Text)); n++ {
		if rest, ok := strings.CutPrefix(v.Text, scheme[len(scheme)-n:]); ok {
			p.GetAndIds().Ids = append(p.GetAndIds().Ids, notID(authenticated(exact(scheme+rest))))
		}
	}
	return p, nil
}

// fits reports whether Envoy accepts the matcher.
func fits(s *matcherv3.StringMatcher) bool {
	return s.GetSafeRegex() == nil || re2.Fits(s.GetSafeRegex().GetRegex())
}

// namespace matches the segment after /ns/, which must not be the last. A leading wildcard does not span a /. Istio's
// does, so "*a" matches every namespace there, because every ID contains "/sa/".
func namespace(v policy.Value) (*rbacv3.Principal, error) {
	const begin, end = ".*/ns/", "/.*"
	switch v.Type {
	case policy.Exact:
		if s := regex(begin + regexp.QuoteMeta(v.Text) + end); fits(s) {
			return authenticated(s), nil
		}
		return authenticated(contains("/ns/" + v.Text + "/")), nil
	case policy.Prefix:
		return pattern(func(char, _ string) string {
			return char + "*/ns/" + regexp.QuoteMeta(v.Text) + char + "*/" + char + "*"
		})
	case policy.Suffix:
		return pattern(func(char, segment string) string {
			return char + "*/ns/" + segment + "*" + regexp.QuoteMeta(v.Text) + "/" + char + "*"
		})
	case policy.Present:
		return authenticated(regex(begin + ".*" + end)), nil
	}
	return nil, badType(v)
}

// trustDomain matches the part of a SPIFFE ID between the scheme and the first slash.
func trustDomain(v policy.Value) (*rbacv3.Principal, error) {
	switch v.Type {
	case policy.Exact:
		return authenticated(prefix(scheme + v.Text + "/")), nil
	case policy.Prefix:
		if s := regex(scheme + regexp.QuoteMeta(v.Text) + "[^/]*/.*"); fits(s) {
			return authenticated(s), nil
		}
		return all(prefix(scheme+v.Text), regex(scheme+"[^/]+/.*")), nil
	case policy.Suffix:
		return pattern(func(char, segment string) string {
			return scheme + segment + "*" + regexp.QuoteMeta(v.Text) + "/" + char + "*"
		})
	case policy.Present:
		return authenticated(prefix(scheme)), nil
	}
	return nil, badType(v)
}

// pattern returns a matcher for a regular expression, which expr builds from the classes for any character and for any
// but a slash. Istio's classes take RE2 eight instructions each, so if they do not fit, they are limited to ASCII. That
// is equivalent for every SPIFFE ID.
func pattern(expr func(char, segment string) string) (*rbacv3.Principal, error) {
	var s *matcherv3.StringMatcher
	for _, classes := range [][2]string{{".", "[^/]"}, {"[ -~]", "[ -.0-~]"}} {
		if s = regex(expr(classes[0], classes[1])); fits(s) {
			return authenticated(s), nil
		}
	}
	return nil, fmt.Errorf("regular expression of %d bytes exceeds Envoy's size limit: use a shorter or exact value",
		len(s.GetSafeRegex().GetRegex()))
}

// serviceAccount matches the segments ns/NAMESPACE, followed later by sa/ACCOUNT.
func serviceAccount(v policy.Value) (*rbacv3.Principal, error) {
	ns, sa, ok := strings.Cut(v.Text, "/")
	if v.Type != policy.Exact || !ok || ns == "" || sa == "" {
		return nil, fmt.Errorf("service account %q of type %q; it should be exact, NAMESPACE/NAME", v.Text, v.Type)
	}
	account := func(ns, sa string) *matcherv3.StringMatcher {
		return regex(scheme + ".+/ns/" + ns + "/(.+/|)sa/" + sa + "(/.+)?")
	}
	if s := account(regexp.QuoteMeta(ns), regexp.QuoteMeta(sa)); fits(s) {
		return authenticated(s), nil
	}
	// Equivalent for any ID with one namespace and one account.
	last := orIDs([]*rbacv3.Principal{authenticated(suffix("/sa/" + sa)), authenticated(contains("/sa/" + sa + "/"))})
	p := all(account("[^/]+", "[^/]+"), contains("/ns/"+ns+"/"))
	p.GetAndIds().Ids = append(p.GetAndIds().Ids, last)
	return p, nil
}

func contains(s string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Contains{Contains: s}}
}
