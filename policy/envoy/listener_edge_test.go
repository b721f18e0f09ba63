package envoy_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/istio/meshconfig"
)

// TestOddObjectsAreAccepted checks that Envoy accepts every unusual object that the parser accepts. Otherwise one such
// object would block all later updates to its workloads.
func TestOddObjectsAreAccepted(t *testing.T) {
	odd := []string{"a", "A", "a b", "a:b", ":foo", ":method", ":authority", "é", "a\n", "a\x00", "a\r", "*", "**", "a*b", "", " ", "[", "]", "a]", "%", "{}", "{*}", "/{*}", "/{**}",
		"/{**}/x", "/{*}/{**}", "/a{*}", "/{*}/{*}/{*}/{*}/{*}/{*}", "/{**}/{*}", "/x/{*}.y", "//{*}", "/{*}/", "/a b/{*}", "/%20/{*}", "/é/{*}", "/a?b/{*}", "/{**}.m3u8", "/" + strings.Repeat("a", 300) + "/{*}", `\`, "(",
		strings.Repeat("a", 300), strings.Repeat("(", 300), "-1", "0", "65536", "::", "1.2.3.4/33", "::ffff:1.2.3.4", "0.0.0.0/0", "fe80::1%eth0", "x-envoy-original-path",
		strings.Repeat("/{*}", 128), "/{*}/orgs/{*}/teams/{*}/apps/{*}/runs/{*}/{**}"}
	var specs []string
	quoted := func(format, s string) { specs = append(specs, fmt.Sprintf(format, s)) }
	const rule = "kind: AuthorizationPolicy\nspec: {action: DENY, rules: [{%s}]}"
	for _, s := range odd {
		q := fmt.Sprintf("%q", s)
		for _, f := range []string{"principals", "namespaces", "serviceAccounts", "trustDomains", "ipBlocks", "remoteIpBlocks", "requestPrincipals"} {
			quoted(fmt.Sprintf(rule, "from: [{source: {"+f+": [%s]}}]"), q)
		}
		for _, f := range []string{"hosts", "methods", "paths", "ports"} {
			quoted(fmt.Sprintf(rule, "to: [{operation: {"+f+": [%s]}}]"), q)
		}
		for _, k := range []string{"request.headers[%s]", "request.auth.claims[%s]", "request.auth.claims[a][%s]", "experimental.envoy.filters.a[%s]", "experimental.envoy.filters.%s[a]"} {
			quoted(fmt.Sprintf(rule, "when: [{key: %s, values: [a]}]"), fmt.Sprintf("%q", fmt.Sprintf(k, s)))
		}
		for _, k := range []string{"request.headers[x]", "request.auth.claims[x]", "request.auth.audiences", "request.auth.presenter", "connection.sni", "experimental.envoy.filters.a[b]"} {
			quoted(fmt.Sprintf(rule, "when: [{key: \""+k+"\", notValues: [%s]}]"), q)
		}
		const jwt = "kind: RequestAuthentication\nspec: {jwtRules: [{issuer: i, jwks: '{\"keys\":[]}', %s}]}"
		for _, f := range []string{"audiences: [%s]", "fromHeaders: [{name: %s}]", "fromHeaders: [{name: x, prefix: %s}]", "fromParams: [%s]", "fromCookies: [%s]", "outputPayloadToHeader: %s",
			"outputClaimToHeaders: [{header: %s, claim: a}]", "outputClaimToHeaders: [{header: x, claim: %s}]", "spaceDelimitedClaims: [%s]"} {
			quoted(fmt.Sprintf(jwt, f), q)
		}
		quoted("kind: RequestAuthentication\nspec: {jwtRules: [{issuer: %s, jwksUri: 'https://x'}]}", q)
	}
	for n := 30; n <= 100; n++ { // around the size limit of regular expressions
		name := strings.Repeat("n", n)
		for _, f := range []string{"principals", "namespaces", "trustDomains"} {
			for _, v := range []string{name, "*" + name, name + "*"} {
				quoted(fmt.Sprintf(rule, "from: [{source: {"+f+": [%q]}}]"), v)
			}
		}
		quoted(fmt.Sprintf(rule, "from: [{source: {serviceAccounts: [%q]}}]"), "ns/"+name)
	}
	var taken []policy.Object
	var of []string
	for i, spec := range specs {
		doc := fmt.Sprintf("apiVersion: security.istio.io/v1\nmetadata: {name: odd-%d, namespace: foo}\n%s", i, spec)
		objects, _, err := istio.Options{}.ParseYAML([]byte(doc), "odd.yaml")
		if err == nil && len(objects) == 1 && len(objects[0].Errors) == 0 {
			taken = append(taken, objects[0])
			of = append(of, spec)
		}
	}
	t.Logf("the front end takes %d of %d objects", len(taken), len(specs))
	if len(taken) < 500 {
		t.Fatal("that is too few to say anything")
	}
	// Bisect to find the object that Envoy rejects.
	var find func(lo, hi int)
	find = func(lo, hi int) {
		set := collect.Map([]policy.Workload{httpbin}, attach.NewFixed(nil, mesh, taken[lo:hi]).Set)
		switch {
		case acceptable(t, set):
		case hi-lo == 1:
			t.Fatalf("the parser accepts what Envoy rejects: %s", of[lo])
		default:
			find(lo, (lo+hi)/2)
			find((lo+hi)/2, hi)
		}
	}
	find(0, len(taken))
}

// TestOddProvidersAreAccepted checks that Envoy accepts every unusual extension provider that the mesh config parser
// accepts.
func TestOddProvidersAreAccepted(t *testing.T) {
	odd := []string{"a", "A", "a b", ":foo", ":path", "é", "a\n", "a\x00", "*", "**", "a*", "*a", "a*b", "", " ", "%", "%%", "%REQ(x)%", "/", "/a b", "/%2", "/é", "a/b", "-", "host", "content-length",
		strings.Repeat("a", 300), "1.2.3.4", "::1", "[::1]", "0", "99", "200", "299", "403", "999", "-1", "1ms", "0s", "99999h"}
	var names, entries []string
	for _, s := range odd {
		q := fmt.Sprintf("%q", s)
		for _, kind := range []string{"Http", "Grpc"} {
			fields := []string{"service: %s, port: 80", "service: h, port: 80, timeout: %s", "service: h, port: 80, statusOnError: %s"}
			if kind == "Http" {
				for _, f := range []string{"pathPrefix: %s", "includeRequestHeadersInCheck: [%s]", "headersToUpstreamOnAllow: [%s]", "headersToDownstreamOnAllow: [%s]",
					"headersToDownstreamOnDeny: [%s]", "includeAdditionalHeadersInCheck: {%s: x}", "includeAdditionalHeadersInCheck: {x: %s}"} {
					fields = append(fields, "service: h, port: 80, "+f)
				}
			}
			for _, f := range fields {
				name := fmt.Sprint("p", len(names))
				names = append(names, name)
				entries = append(entries, fmt.Sprintf("{name: %s, envoyExtAuthz%s: {%s}}", name, kind, fmt.Sprintf(f, q)))
			}
		}
	}
	all := map[string]policy.Provider{}
	var taken, of []string
	for i, name := range names {
		c, err := meshconfig.Read([]byte("extensionProviders: [" + entries[i] + "]"))
		if err != nil {
			continue
		}
		if p, ok := c.Mesh().Providers[name]; ok && p.Invalid == "" {
			all[name] = p
			taken = append(taken, name)
			of = append(of, entries[i])
		}
	}
	t.Logf("the front end takes %d of %d providers", len(taken), len(entries))
	if len(taken) < 100 {
		t.Fatal("that is too few to say anything")
	}
	m := mesh
	m.Providers = all
	m.SeveralProviders = true
	var find func(lo, hi int)
	find = func(lo, hi int) {
		set := &policy.Set{Workload: httpbin, Mesh: m, Peer: policy.PeerModes{Mode: policy.Permissive}}
		for _, name := range taken[lo:hi] {
			set.Authorizations = append(set.Authorizations, inboundAuthorization(name, policy.Custom, name, []policy.Rule{{}}))
		}
		switch {
		case acceptable(t, []*policy.Set{set}):
		case hi-lo == 1:
			t.Fatalf("the parser accepts what Envoy rejects: %s", of[lo])
		default:
			find(lo, (lo+hi)/2)
			find((lo+hi)/2, hi)
		}
	}
	find(0, len(taken))
}
