package envoytest_test

import (
	"net/netip"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy/envoytest"
)

func pack(t *testing.T, m proto.Message) *anypb.Any {
	t.Helper()
	a, err := anypb.New(m)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// allow is an RBAC filter that allows what one permission matches.
func allow(t *testing.T, p *rbacv3.Permission) []*hcmv3.HttpFilter {
	t.Helper()
	return []*hcmv3.HttpFilter{{Name: "rbac", ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: pack(t, &httprbacv3.RBAC{Rules: &rbacv3.RBAC{
		Policies: map[string]*rbacv3.Policy{"p": {
			Permissions: []*rbacv3.Permission{p}, Principals: []*rbacv3.Principal{{Identifier: &rbacv3.Principal_Any{Any: true}}},
		}},
	}})}}}
}

func request(path string) policy.Query {
	return policy.Query{
		Capability: policy.HTTP, Destination: netip.MustParseAddrPort("10.0.0.1:8080"), Peer: policy.Peer{Source: netip.MustParseAddr("10.0.0.2")},
		Request: &policy.Request{Method: "GET", Host: "h", Path: path},
	}
}

// TestPathsAsEnvoyWasSeenToMakeThem checks path normalization against results recorded from Envoy 1.40. The columns
// are: no options, normalize_path, plus merge_slashes, plus UNESCAPE_AND_FORWARD. An empty result means status 400.
func TestPathsAsEnvoyWasSeenToMakeThem(t *testing.T) {
	managers := []*hcmv3.HttpConnectionManager{{}, {NormalizePath: wrapperspb.Bool(true)}, {NormalizePath: wrapperspb.Bool(true), MergeSlashes: true}, {
		NormalizePath: wrapperspb.Bool(true), MergeSlashes: true, PathWithEscapedSlashesAction: hcmv3.HttpConnectionManager_UNESCAPE_AND_FORWARD,
	}}
	for path, want := range map[string][4]string{
		"/a/./b":          {"/a/./b", "/a/b", "/a/b", "/a/b"},
		"/a/b/..":         {"/a/b/..", "/a/", "/a/", "/a/"},
		"/../a":           {"/../a", "/a", "/a", "/a"},
		`/a\..\b`:         {`/a\..\b`, "/b", "/b", "/b"},
		"//a//b//":        {"//a//b//", "//a//b//", "/a/b/", "/a/b/"},
		"/a/%2E./b":       {"/a/%2E./b", "/b", "/b", "/b"},
		"/a/.%2e":         {"/a/.%2e", "/", "/", "/"},
		"/a%2Fb%5Cc%5cd":  {"/a%2Fb%5Cc%5cd", "/a%2Fb%5Cc%5cd", "/a%2Fb%5Cc%5cd", "/a/b/c/d"},
		"/a%2f%2e%2e%2fb": {"/a%2f%2e%2e%2fb", "/a%2f..%2fb", "/a%2f..%2fb", "/b"},
		"/%61%7e%41":      {"/%61%7e%41", "/a~A", "/a~A", "/a~A"},
		"/a%zz":           {"/a%zz", "/a%zz", "/a%zz", "/a%zz"},
		"/a%4":            {"/a%4", "/a%4", "/a%4", "/a%4"},
		"/a%00b":          {"/a%00b", "", "", ""},
		"/a/;x/../b":      {"/a/;x/../b", "/a/b", "/a/b", "/a/b"},
		"/a/.../b":        {"/a/.../b", "/a/.../b", "/a/.../b", "/a/.../b"},
		"a":               {"", "", "", ""},
		"/a#f":            {"", "", "", ""},
		"/a|b^c`d{e}\"<>": {"/a|b^c`d{e}\"<>", "/a%7Cb%5Ec%60d%7Be%7D%22%3C%3E", "/a%7Cb%5Ec%60d%7Be%7D%22%3C%3E", "/a%7Cb%5Ec%60d%7Be%7D%22%3C%3E"},
		"/a%252e%252e/b":  {"/a%252e%252e/b", "/a%252e%252e/b", "/a%252e%252e/b", "/a%252e%252e/b"},
		"//../a":          {"//../a", "/a", "/a", "/a"},
		"/a//../b":        {"/a//../b", "/a/b", "/a/b", "/a/b"},
		"/a/b//../../c":   {"/a/b//../../c", "/a/c", "/a/c", "/a/c"},
		"///":             {"///", "///", "//", "//"},
		"/a/..//b":        {"/a/..//b", "//b", "/b", "/b"},
		"/a/%2F/b":        {"/a/%2F/b", "/a/%2F/b", "/a/%2F/b", "/a/b"},
		"/a/../../..":     {"/a/../../..", "/", "/", "/"},
	} {
		for i, m := range managers {
			exact := &rbacv3.Permission{Rule: &rbacv3.Permission_UrlPath{UrlPath: &matcherv3.PathMatcher{Rule: &matcherv3.PathMatcher_Path{
				Path: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: want[i]}},
			}}}}
			m.HttpFilters = allow(t, exact)
			for _, query := range []string{"", `?x=/../y//z\`} {
				if strings.Contains(path, "#") && query != "" {
					continue
				}
				r, err := envoytest.Manager(m, request(path+query), envoytest.Options{})
				if err != nil {
					t.Fatal(err)
				}
				if (want[i] == "" && r.Status != 400) || (want[i] != "" && r.Outcome != policy.Allowed) {
					t.Errorf("%q under option %d: %+v; Envoy makes it %q", path+query, i, r, want[i])
				}
			}
		}
	}
}

// TestWhatIsNotKnownIsAnError checks that the evaluator returns an error for invalid or unsupported config, rather than
// guessing.
func TestWhatIsNotKnownIsAnError(t *testing.T) {
	for name, p := range map[string]*rbacv3.Permission{
		"no rule":               {},
		"an empty list":         {Rule: &rbacv3.Permission_OrRules{OrRules: &rbacv3.Permission_Set{}}},
		"an empty prefix":       {Rule: &rbacv3.Permission_RequestedServerName{RequestedServerName: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{}}}},
		"a bad expression":      {Rule: &rbacv3.Permission_RequestedServerName{RequestedServerName: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: "("}}}}},
		"a header by its range": {Rule: &rbacv3.Permission_Header{Header: &routev3.HeaderMatcher{Name: "x", HeaderMatchSpecifier: &routev3.HeaderMatcher_RangeMatch{}}}},
		"a matcher":             {Rule: &rbacv3.Permission_Matcher{Matcher: &corev3.TypedExtensionConfig{}}},
	} {
		if r, err := envoytest.HTTP(allow(t, p), request("/"), envoytest.Options{}); err == nil {
			t.Errorf("%s: %+v; it should be an error", name, r)
		}
	}
	if r, err := envoytest.HTTP([]*hcmv3.HttpFilter{{Name: "lua"}}, request("/"), envoytest.Options{}); err == nil {
		t.Errorf("a filter without a configuration: %+v; it should be an error", r)
	}
	open := &listenerv3.Listener{FilterChains: []*listenerv3.FilterChain{{TransportSocket: &corev3.TransportSocket{
		ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: pack(t, &tlsv3.DownstreamTlsContext{CommonTlsContext: &tlsv3.CommonTlsContext{}})},
	}}}}
	if r, err := envoytest.Listener(open, request("/"), envoytest.Options{TLS: true}); err == nil {
		t.Errorf("TLS that checks no certificate: %+v; it should be an error", r)
	}
	open.FilterChains = append(open.FilterChains, open.FilterChains[0])
	if r, err := envoytest.Listener(open, request("/"), envoytest.Options{}); err == nil {
		t.Errorf("two chains of one match: %+v; it should be an error", r)
	}
}
