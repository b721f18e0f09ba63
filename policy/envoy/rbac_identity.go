package envoy

import (
	"fmt"
	"regexp"
	"strings"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/chancery-project/chancery/policy"
)

// maxPattern bounds regular expressions, in bytes. An Envoy whose runtime says nothing of re2.max_program_size refuses those with more than 100
// instructions, and with one all that comes in the same update; RE2 has at most one for each byte, and a few. Two names of Kubernetes can be longer.
const maxPattern = 90

// rbacIdentity returns what fits a value of a field of the peer's ID: a regular expression as Istio writes it, or the same without one where that is too
// long for Envoy.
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

func authenticated(s *matcherv3.StringMatcher) *rbacv3.Principal {
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_Authenticated_{Authenticated: &rbacv3.Principal_Authenticated{PrincipalName: s}}}
}

// all fits what each of the matchers fits.
func all(of ...*matcherv3.StringMatcher) *rbacv3.Principal {
	ids := make([]*rbacv3.Principal, len(of))
	for i, s := range of {
		ids[i] = authenticated(s)
	}
	return andIDs(ids)
}

func wholeID(v policy.Value) (*rbacv3.Principal, error) {
	s, err := text(v, scheme, anything)
	if err != nil {
		return nil, err
	}
	if fits(s) {
		return authenticated(s), nil
	}
	// A suffix that begins as the scheme ends may be found half in the scheme.
	p := all(prefix(scheme), suffix(v.Text))
	for n := 1; n <= min(len(scheme), len(v.Text)); n++ {
		if rest, ok := strings.CutPrefix(v.Text, scheme[len(scheme)-n:]); ok {
			not := &rbacv3.Principal{Identifier: &rbacv3.Principal_NotId{NotId: authenticated(exact(scheme + rest))}}
			p.GetAndIds().Ids = append(p.GetAndIds().Ids, not)
		}
	}
	return p, nil
}

// fits reports whether Envoy takes the matcher.
func fits(s *matcherv3.StringMatcher) bool { return len(s.GetSafeRegex().GetRegex()) <= maxPattern }

// namespace is the segment after /ns/, which some other follows. The wildcard before a suffix spans no /: upstream's does, so that "*a" is all
// namespaces there, as each ID has "/sa/" after it.
func namespace(v policy.Value) (*rbacv3.Principal, error) {
	const begin, end = ".*/ns/", "/.*"
	switch v.Type {
	case policy.Exact:
		if s := regex(begin + regexp.QuoteMeta(v.Text) + end); fits(s) {
			return authenticated(s), nil
		}
		return authenticated(contains("/ns/" + v.Text + "/")), nil
	case policy.Prefix:
		return pattern(begin + regexp.QuoteMeta(v.Text) + ".*" + end)
	case policy.Suffix:
		return pattern(begin + "[^/]*" + regexp.QuoteMeta(v.Text) + end)
	case policy.Present:
		return authenticated(regex(begin + ".*" + end)), nil
	}
	return nil, badType(v)
}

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
		return pattern(scheme + "[^/]*" + regexp.QuoteMeta(v.Text) + "/.*")
	case policy.Present:
		return authenticated(prefix(scheme)), nil
	}
	return nil, badType(v)
}

// pattern is a regular expression that cannot be written in another way.
func pattern(s string) (*rbacv3.Principal, error) {
	m := regex(s)
	if !fits(m) {
		return nil, fmt.Errorf(
			"regular expression of %d bytes exceeds Envoy's limit of about %d: use a shorter or exact value",
			len(s), maxPattern)
	}
	return authenticated(m), nil
}

// serviceAccount: segments ns/NAMESPACE, and later on sa/ACCOUNT.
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
	// The same for each ID that has one namespace and one account.
	last := orIDs([]*rbacv3.Principal{authenticated(suffix("/sa/" + sa)), authenticated(contains("/sa/" + sa + "/"))})
	p := all(account("[^/]+", "[^/]+"), contains("/ns/"+ns+"/"))
	p.GetAndIds().Ids = append(p.GetAndIds().Ids, last)
	return p, nil
}

func contains(s string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Contains{Contains: s}}
}
