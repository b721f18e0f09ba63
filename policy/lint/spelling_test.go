package lint

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

func neverMatches(t *testing.T, field, value string) string {
	t.Helper()
	rule := fmt.Sprintf(`when: [{key: %q, values: [%q]}]`, field, value)
	switch field {
	case "hosts", "methods", "paths":
		rule = fmt.Sprintf(`to: [{operation: {%s: [%q]}}]`, field, value)
	}
	var found []string
	for _, f := range run(t, authz("a", "", "action: DENY, rules: [{"+rule+"}]"), policy.Mesh{}, nil, false) {
		if f.ID == NeverMatches {
			found = append(found, f.Message)
		}
	}
	return strings.Join(found, "\n")
}

// possible has values that real peers and requests have, for every field of strings.
var possible = map[string][]string{
	"source.principal":      {"td/ns/a/sa/b.c", "td/ns/a/*", "td/*", "*/sa/b", "*"},
	"source.namespace":      {"a-1", "a-*", "*-b"},
	"source.serviceAccount": {"a/b.c", "b"},
	"source.trustDomain":    {"td", "*.example"},
	"connection.sni":        {"a.example", "*.example", "outbound_.80_._.a.b.svc.cluster.local"},
	"hosts":                 {"A.example", "a.example:80", "a.example:*", "*.example", "[::1]:80", "10.0.0.1"},
	"methods":               {"GET", "M-SEARCH", "P*"},
	"paths": {"/a", "/a,b", "/a%20b", "/a/.*", "/.well-known/*", "*.php", "*/..a", "/a//b", "/a/{*}/{**}",
		"/a;b=c", "*"},
	"request.headers[x-a]":            {"a, b", "Bearer *", "* b", `"etag"`, "https://a.example", "é"},
	"request.headers[:method]":        {"GET"},
	"request.auth.principal":          {"https://a.example/ann", "https://a.example/CN=Ann Lee,O=A", "*/ann"},
	"request.auth.audiences":          {"https://a.example", "a,b"},
	"request.auth.presenter":          {"web"},
	"request.auth.claims[groups]":     {"Domain Admins", "cn=a,dc=b", "O’Brien", "parents’"},
	"experimental.envoy.filters.a[b]": {"a b"},
}

func TestPossibleValuesPass(t *testing.T) {
	for field, values := range possible {
		for _, v := range values {
			if got := neverMatches(t, field, v); got != "" {
				t.Errorf("%s: %s", field, got)
			}
		}
	}
}

func TestTypingErrorsInEveryField(t *testing.T) {
	for field, values := range possible {
		for format, want := range map[string]string{"“%s”": "typographic quotes", "‘%s’": "typographic quotes",
			"%s ": "white space", " %s": "white space", "%s\u00a0": "white space", "%s\n": "white space",
			"%s\u200b": "invisible character U+200B"} {
			v := fmt.Sprintf(format, values[0])
			if got := neverMatches(t, field, v); !strings.Contains(got, want) {
				t.Errorf("%s %q: got %q, want %q", field, v, got, want)
			}
		}
	}
}

func TestImpossibleValues(t *testing.T) {
	for _, c := range [][3]string{
		{"source.principal", "td/ns/a/sa/b,td/ns/a/sa/c", "comma"},
		{"source.principal", "td/ns/Shop/sa/b", "lower case"},
		{"source.principal", "cluster.local/ns/shop/*", "identities like"},
		{"source.principal", "td/ns/${NS}/*", "variable"},
		{"source.namespace", "a,b", "comma"},
		{"source.namespace", "a b", "white space"},
		{"source.namespace", "'a'", "quotes"},
		{"source.namespace", "a–b", "U+2013"},
		{"source.namespace", "a.svc", "a namespace has only"},
		{"source.serviceAccount", "a,b", "comma"},
		{"source.serviceAccount", "system:serviceaccount:a:b", "NAMESPACE/NAME"},
		{"source.trustDomain", "*.Example", "lower-case"},
		{"connection.sni", "a.example:443", "without a port"},
		{"connection.sni", "A.example", "lower-case"},
		{"connection.sni", "https://a.example", "URL scheme"},
		{"hosts", "https://a.example", "URL scheme"},
		{"hosts", "a.example/admin", "a host is"},
		{"hosts", "a.example,b.example", "comma"},
		{"hosts", ".example", "write *.example"},
		{"hosts", "a.example:http", "port number"},
		{"hosts", "a.*.example", "wildcard"},
		{"methods", "PUT,POST", "comma"},
		{"methods", "PUT|POST", "regular expressions"},
		{"methods", "ANY", "every method"},
		{"request.headers[:method]", "GET,PUT", "comma"},
		{"request.headers[Host]", "http://a", "URL scheme"},
		{"paths", "/a,/b", "comma"},
		{"paths", "/a b*", "%20"},
		{"paths", "/café", "/caf%C3%A9"},
		{"paths", "/a/../b/*", "normalized"},
		{"paths", "/%61/{*}", "normalized"},
		{"paths", `*\admin`, "normalized"},
		{"paths", "https://a.example/b", "starts with /"},
		{"destination.port", "0", "port 0"},
		{"request.auth.principal", "https://a/x,https://a/y", "comma"},
		{"request.auth.audiences", "https://a, https://b", "comma"},
		{"request.auth.claims[scope]", "read write", "split at spaces"},
		{`request.auth.claims["groups"]`, "a", "without quotes"},
	} {
		if got := neverMatches(t, c[0], c[1]); !strings.Contains(got, c[2]) {
			t.Errorf("%s %q: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}
