package meshconfig

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
)

// TestRead checks that all settings that affect policies are read, both from istiod's mesh config file and from its
// ConfigMap.
func TestRead(t *testing.T) {
	const text = `
rootNamespace: mesh
trustDomain: new.example
trustDomainAliases: [old.example]
accessLogFile: /dev/stdout
pathNormalization: {normalization: MERGE_SLASHES}
extensionProviders:
- name: traces
  zipkin: {service: zipkin.istio-system.svc.cluster.local, port: 9411}
- name: over-grpc
  envoyExtAuthzGrpc:
    service: shop/authz.shop.svc.cluster.local
    port: 9000
    timeout: 2ms
    failOpen: true
    statusOnError: "503"
    clearRouteCache: true
    includeRequestBodyInCheck: {maxRequestBytes: 4096, allowPartialMessage: true, packAsBytes: true}
- name: over-http
  envoyExtAuthzHttp:
    service: 10.1.2.3
    port: 8080
    pathPrefix: /check
    includeHeadersInCheck: [x-old]
    includeAdditionalHeadersInCheck: {x-add: "1"}
    headersToUpstreamOnAllow: [x-up*]
    headersToDownstreamOnAllow: [x-down]
    headersToDownstreamOnDeny: ["*-deny"]
`
	want := policy.Mesh{
		RootNamespace: "mesh", TrustDomains: []string{"new.example", "old.example"}, Paths: policy.PathMerge,
		Providers: map[string]policy.Provider{
			"over-grpc": {
				Type: "grpc", Service: "shop/authz.shop.svc.cluster.local", Port: 9000, Timeout: 2 * time.Millisecond, FailOpen: true, StatusOnError: 503,
				MaxBodyBytes: 4096, PartialBody: true, PackAsBytes: true,
			},
			"over-http": {
				Type: "http", Service: "10.1.2.3", Port: 8080, PathPrefix: "/check", IncludeRequestHeaders: []string{"x-old"}, IncludeAdditionalHeaders: map[string]string{"x-add": "1"},
				HeadersToUpstreamOnAllow: []string{"x-up*"}, HeadersToDownstreamOnAllow: []string{"x-down"}, HeadersToDownstreamOnDeny: []string{"*-deny"},
			},
		},
	}
	configMap := "kind: ConfigMap\napiVersion: v1\nmetadata: {name: istio}\ndata:\n  mesh: |\n" + strings.ReplaceAll(text, "\n", "\n    ") + "\n  meshNetworks: ''\n"
	quoted := strings.NewReplacer("9000", `"9000"`, "8080", "'8080'", "4096", `"4096"`).Replace(text)
	for _, file := range []string{text, configMap, quoted} {
		c, err := Read([]byte(file))
		if err != nil {
			t.Fatal(err)
		}
		if got := c.Mesh(); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v\nwant %+v", got, want)
		}
		if len(c.Warnings) != 2 || !strings.Contains(c.Warnings[0].Message, "clearRouteCache") || !strings.HasSuffix(c.Warnings[1].Message, ": accessLogFile") {
			t.Errorf("warnings %v", c.Warnings)
		}
	}
	for _, empty := range []string{"", "{}", "kind: ConfigMap\ndata: {mesh: ''}"} {
		c, err := Read([]byte(empty))
		if err != nil || c.RootNamespace != "istio-system" || c.TrustDomain != "cluster.local" || c.Paths != policy.PathBase || len(c.Providers) > 0 {
			t.Errorf("%q: %+v, %v", empty, c, err)
		}
	}
}

// TestReadRefuses checks that the file is rejected if it is malformed or has an invalid setting that could change the
// meaning of policies.
func TestReadRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"trustDomain: A.b":                                     "trustDomain: ",
		"trustDomainAliases: [x, a/b]":                         "trustDomainAliases[1]: ",
		"trustDomainAliases: x":                                "trustDomainAliases should be",
		"pathNormalization: {normalization: SOME}":             "pathNormalization.normalization: \"SOME\"",
		"rootNamespace: 7":                                     "rootNamespace should be a string",
		"extensionProviders: {}":                               "extensionProviders should be",
		"extensionProviders: [7]":                              "extensionProviders[0]: it should be an object",
		"extensionProviders: [~]":                              "extensionProviders[0]: it should be an object",
		"extensionProviders: [{zipkin: {}}]":                   "extensionProviders[0].name: ",
		"a: 1\n---\nb: 2":                                      "the file has 2 documents",
		"kind: ConfigMap\nmetadata: {name: x}\ndata: {}":       "ConfigMap x has no data.mesh",
		"kind: ConfigMap\ndata: {mesh: \"a: 1\\n---\\nb: 2\"}": "data.mesh has 2 documents",
		"kind: ConfigMap\ndata: {mesh: 'a: ['}":                "data.mesh has 0 documents",
		"a: [":                                                 "line 1: ",
	} {
		if _, err := Read([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v; want %q", text, err, want)
		}
	}
}

// TestProvidersThatCannotBeAsked checks that an invalid extension provider is kept and records why it is invalid, so
// that requests that need it can be denied.
func TestProvidersThatCannotBeAsked(t *testing.T) {
	for text, want := range map[string]string{
		"name: p, envoyExtAuthzGrpc: {}":                                                                             "service: ",
		"name: p, envoyExtAuthzGrpc: ~":                                                                              "service: ",
		"name: p, envoyExtAuthzGrpc: {service: 'a b', port: 1}":                                                      "service: ",
		"name: p, envoyExtAuthzGrpc: {service: a/b/c, port: 1}":                                                      "service: ",
		"name: p, envoyExtAuthzGrpc: {service: '*.b', port: 1}":                                                      "service: ",
		"name: p, envoyExtAuthzGrpc: {service: a.b}":                                                                 "port: ",
		"name: p, envoyExtAuthzGrpc: {service: a.b, port: 65536}":                                                    "port: ",
		"name: p, envoyExtAuthzGrpc: {service: a.b, port: http}":                                                     `port: "http" is not a whole number`,
		"name: p, envoyExtAuthzGrpc: {service: a.b, port: 1, timeout: soon}":                                         "timeout: ",
		"name: p, envoyExtAuthzGrpc: {service: a.b, port: 1, statusOnError: '299'}":                                  "statusOnError: ",
		"name: p, envoyExtAuthzGrpc: {service: a.b, port: 1, includeRequestBodyInCheck: {}}":                         "includeRequestBodyInCheck.maxRequestBytes: ",
		"name: p, envoyExtAuthzGrpc: {service: a.b, port: 1, pathPrefix: /a}":                                        "unknown field \"pathPrefix\"",
		"name: p, envoyExtAuthzHttp: {service: a.b, port: 1, pathPrefix: a}":                                         "pathPrefix: ",
		"name: p, envoyExtAuthzHttp: {service: a.b, port: 1, headersToUpstreamOnAllow: ['*']}":                       "headersToUpstreamOnAllow: ",
		"name: p, envoyExtAuthzHttp: {service: a.b, port: 1, includeAdditionalHeadersInCheck: {'a b': c}}":           "includeAdditionalHeadersInCheck: ",
		"name: P.x, envoyExtAuthzGrpc: {service: a.b, port: 1}":                                                      "the name should have",
		"name: p, envoyExtAuthzHttp: {service: a.b, port: 1}, envoyExtAuthzGrpc: {service: a.b, port: 1}":            "set only one",
		"name: p, envoyExtAuthzGrpc: {service: a.b, port: 1}}, {name: p, envoyExtAuthzGrpc: {service: a.b, port: 1}": "duplicate name",
	} {
		c, err := Read([]byte("extensionProviders: [{" + text + "}]"))
		if err != nil || len(c.Providers) != 1 || len(c.Warnings) != 1 {
			t.Errorf("%s: %+v, %v", text, c, err)
			continue
		}
		for _, p := range c.Providers {
			if !strings.Contains(p.Invalid, want) {
				t.Errorf("%s: invalid is %q; want %q", text, p.Invalid, want)
			}
		}
	}
}

func TestTheFirstInvalidHeaderListIsNamed(t *testing.T) {
	fields := []string{
		"includeHeadersInCheck", "includeRequestHeadersInCheck", "headersToUpstreamOnAllow",
		"headersToDownstreamOnAllow", "headersToDownstreamOnDeny",
	}
	for i, first := range fields {
		lists := strings.Join(fields[i:], ": ['*'], ") + ": ['*']"
		provider := "{name: p, envoyExtAuthzHttp: {service: a.b, port: 1, " + lists + "}}"
		c, err := Read([]byte("extensionProviders: [" + provider + "]"))
		if err != nil || !strings.Contains(c.Providers["p"].Invalid, first+": ") {
			t.Errorf("%s: %+v, %v", lists, c, err)
		}
	}
}

// FuzzRead checks that no input crashes Read, and that an accepted config has a root namespace, a trust domain and a
// path normalization mode.
func FuzzRead(f *testing.F) {
	f.Add([]byte("trustDomain: a\nextensionProviders: [{name: p, envoyExtAuthzHttp: {service: a.b, port: 1, timeout: 1s, pathPrefix: /a}}]"))
	f.Add([]byte("kind: ConfigMap\ndata: {mesh: 'pathNormalization: {normalization: NONE}'}"))
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := Read(data)
		if err != nil {
			return
		}
		if m := c.Mesh(); m.RootNamespace == "" || m.TrustDomains[0] == "" || m.Paths == "" || len(m.Providers) > maxProviders {
			t.Fatalf("%+v", m)
		}
		for name, p := range c.Providers {
			if p.Invalid == "" && (checkName(name) != nil || p.Port == 0 || (p.Type != "http" && p.Type != "grpc")) {
				t.Fatalf("%s: %+v", name, p)
			}
		}
	})
}
