package istio

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
)

// read reads one object of a kind from the YAML of its spec.
func read(t *testing.T, kind, meta, spec string) policy.Object {
	t.Helper()
	text := textOf(kind, meta, spec)
	objects, others, err := Options{}.ParseYAML([]byte(text), "file")
	if err != nil || len(objects) != 1 || len(others) != 0 {
		t.Fatalf("%s\n%d objects, passed over %v: %v", text, len(objects), others, err)
	}
	return objects[0]
}

func textOf(kind, meta, spec string) string {
	return fmt.Sprintf("apiVersion: security.istio.io/v1\nkind: %s\nmetadata: {name: it, namespace: shop%s}\nspec: %s\n", kind, meta, spec)
}

// split separates a case's annotations from its spec.
func (w wrong) split() (meta, spec string) {
	if meta, spec, ok := strings.Cut(w.spec, " => "); ok {
		return meta, spec
	}
	return "", w.spec
}

// wrong is a test case: a spec and the field that its error should name. If field is empty, the spec should be valid.
// If it starts with "~", a warning is expected instead of an error.
type wrong struct{ name, spec, field string }

func check(t *testing.T, kind string, cases []wrong) {
	t.Helper()
	for _, c := range cases {
		meta, spec := c.split()
		o := read(t, kind, meta, spec)
		problems := o.Errors
		field := c.field
		isWarning := strings.HasPrefix(c.field, "~")
		if isWarning {
			problems = o.Warnings
			field = c.field[1:]
		}
		if (field == "" || isWarning) && len(o.Errors) > 0 {
			t.Errorf("%s: %s: %v", c.name, c.spec, o.Errors)
		}
		if field == "" && len(o.Warnings) > 0 {
			t.Errorf("%s: %s: warns %v", c.name, c.spec, o.Warnings)
		}
		if field == "" {
			continue
		}
		found := false
		seen := map[policy.Problem]bool{}
		for _, p := range problems {
			if found = found || p.Field == field; seen[p] {
				t.Errorf("%s: %v is told twice", c.name, p)
			}
			seen[p] = true
			if len(p.Message) < 10 {
				t.Errorf("%s: %v says nothing", c.name, p)
			}
		}
		if !found {
			t.Errorf("%s: %s: want one at %s, got errors %v, warnings %v", c.name, c.spec, c.field, o.Errors, o.Warnings)
		}
		if got := o.Authorization != nil || o.Peer != nil || o.Request != nil; got == (len(o.Errors) > 0) || o.Ref.Name != "it" {
			t.Errorf("%s: errors %v, and a model %v of %s", c.name, o.Errors, got, o.Ref)
		}
	}
}

const (
	annotated  = ", annotations: {istio.io/dry-run: %q} => "
	ruleOf     = "{rules: [%s]}"
	fromOf     = "{rules: [{from: [{source: %s}]}]}"
	toOf       = "{rules: [{to: [{operation: %s}]}]}"
	whenOf     = "{rules: [{when: [%s]}]}"
	sourceAt   = "spec.rules[0].from[0].source"
	operation0 = "spec.rules[0].to[0].operation"
	whenAt     = "spec.rules[0].when[0]"
)

// TestFields checks that specs that Istio's validation or schemas reject are rejected here too, with an error that
// names the invalid field.
func TestFields(t *testing.T) {
	for kind, cases := range map[string][]wrong{KindAuthorization: authorizations(), KindPeer: peers(), KindRequest: requests()} {
		check(t, kind, cases)
	}
}

func authorizations() []wrong {
	f := fmt.Sprintf
	cases := []wrong{
		{"nothing", "{}", ""},
		{"no rules, ALLOW", "{action: ALLOW}", ""},
		{"no rules, AUDIT", "{action: AUDIT}", ""},
		{"no rules, DENY", "{action: DENY}", "spec.rules"},
		{"empty rules, DENY", "{action: DENY, rules: []}", "spec.rules"},
		{"no rules, CUSTOM", "{action: CUSTOM, provider: {name: p}}", "spec.rules"},
		{"all, DENY", "{action: DENY, rules: [{}]}", ""},
		{"action", "{action: PERMIT}", "spec.action"},
		{"action, number", "{action: 1}", "spec.action"},
		{"unknown field", "{rule: []}", "spec.rule"},
		{"field in another case", "{Rules: []}", "spec.Rules"},
		{"spec is a list", "[]", "spec"},
		{"spec is null", "~", "~spec"},
		{"rules are null", "{rules: ~}", "~spec.rules"},
		{"rules are null, DENY", "{action: DENY, rules: ~}", "spec.rules"},
		{"rules are an object", "{rules: {}}", "spec.rules"},
		{"rule is null", f(ruleOf, "~"), "spec.rules[0]"},
		{"rule is text", f(ruleOf, "x"), "spec.rules[0]"},
		{"rule, unknown field", f(ruleOf, "{form: []}"), "spec.rules[0].form"},
		{"too many rules", f(ruleOf, strings.Repeat("{}, ", maxRules)+"{}"), "spec.rules"},

		{"custom", "{action: CUSTOM, provider: {name: p}, rules: [{}]}", ""},
		{"custom, provider without name", "{action: CUSTOM, provider: {name: ''}, rules: [{}]}", "spec.provider.name"},
		{"custom, empty provider", "{action: CUSTOM, provider: {}, rules: [{}]}", "spec.provider.name"},
		{"custom, no provider", "{action: CUSTOM, rules: [{}]}", "spec.provider.name"},
		{"provider with DENY", "{action: DENY, provider: {name: p}, rules: [{}]}", "spec.provider"},
		{"provider with the default action", "{provider: {name: p}}", "spec.provider"},

		{"dry run, ALLOW", f(annotated, "true") + "{rules: [{}]}", ""},
		{"dry run, DENY", f(annotated, "false") + "{action: DENY, rules: [{}]}", ""},
		{"dry run, value", f(annotated, "foo") + "{}", "metadata.annotations[istio.io/dry-run]"},
		{"dry run, CUSTOM", f(annotated, "true") + "{action: CUSTOM, provider: {name: p}, rules: [{}]}", "metadata.annotations[istio.io/dry-run]"},
		{"dry run, AUDIT", f(annotated, "true") + "{action: AUDIT}", "metadata.annotations[istio.io/dry-run]"},

		{"from is empty", f(ruleOf, "{from: []}"), "spec.rules[0].from"},
		{"from is null", f(ruleOf, "{from: [~]}"), "spec.rules[0].from[0]"},
		{"no source", f(ruleOf, "{from: [{}]}"), "spec.rules[0].from[0].source"},
		{"source is null", f(fromOf, "~"), sourceAt},
		{"label is null", "{selector: {matchLabels: {app: ~}}}", "spec.selector.matchLabels[app]"},
		{"source is empty", f(fromOf, "{}"), sourceAt},
		{"source has empty lists", f(fromOf, "{principals: []}"), sourceAt},
		{"source, unknown field", f(fromOf, "{principal: [a]}"), sourceAt + ".principal"},
		{"to is empty", f(ruleOf, "{to: []}"), "spec.rules[0].to"},
		{"to is null", f(ruleOf, "{to: [~]}"), "spec.rules[0].to[0]"},
		{"no operation", f(ruleOf, "{to: [{}]}"), "spec.rules[0].to[0].operation"},
		{"operation is empty", f(toOf, "{}"), operation0},
		{"operation, unknown field", f(toOf, "{path: [/]}"), operation0 + ".path"},
		{"accounts and namespaces", f(fromOf, "{serviceAccounts: [a/b], namespaces: [a]}"), sourceAt + ".serviceAccounts"},
		{"accounts and principals", f(fromOf, "{serviceAccounts: [a/b], principals: [a]}"), sourceAt + ".serviceAccounts"},
		{"no accounts and no principals", f(fromOf, "{notServiceAccounts: [a/b], notPrincipals: [a]}"), sourceAt + ".serviceAccounts"},
		{"accounts", f(fromOf, "{serviceAccounts: [a/b, b], notServiceAccounts: [c/d]}"), ""},
		{"account of one too many parts", f(fromOf, "{serviceAccounts: [a/b/c]}"), sourceAt + ".serviceAccounts[0]"},
		{"account, no namespace", f(fromOf, "{serviceAccounts: [b, /a]}"), sourceAt + ".serviceAccounts[1]"},
		{"account, no name", f(fromOf, "{notServiceAccounts: [a/]}"), sourceAt + ".notServiceAccounts[0]"},
		{"account, wildcard", f(fromOf, "{serviceAccounts: ['a/*']}"), sourceAt + ".serviceAccounts[0]"},
		{"account, too long", f(fromOf, "{serviceAccounts: [a/"+strings.Repeat("b", 319)+"]}"), sourceAt + ".serviceAccounts[0]"},
		{"too many accounts", f(fromOf, "{serviceAccounts: ["+strings.Repeat("a, ", 17)+"]}"), sourceAt + ".serviceAccounts"},
		{"account, empty", f(fromOf, "{serviceAccounts: ['']}"), sourceAt + ".serviceAccounts[0]"},
		{"trust domains", f(fromOf, "{trustDomains: [a, 'b*', '*c', '*'], notTrustDomains: [d]}"), ""},
		{"trust domain, slash", f(fromOf, "{trustDomains: [a/b]}"), sourceAt + ".trustDomains[0]"},
		{"trust domain, * within", f(fromOf, "{notTrustDomains: ['a*b']}"), sourceAt + ".notTrustDomains[0]"},
		{"trust domain, two *", f(fromOf, "{trustDomains: ['*b*']}"), sourceAt + ".trustDomains[0]"},
		{"namespace, * within", f(fromOf, "{namespaces: ['a*b']}"), sourceAt + ".namespaces[0]"},
		{"namespace, slash", f(fromOf, "{namespaces: [a/b]}"), sourceAt + ".namespaces[0]"},
		{"principal, * within", f(fromOf, "{principals: ['a*b']}"), "~" + sourceAt + ".principals[0]"},
		{"address", f(fromOf, "{ipBlocks: [1.2.3.4, 2001:db8::/32]}"), ""},
		{"address, bits below the mask", f(fromOf, "{ipBlocks: [1.2.3.4/8]}"), "~" + sourceAt + ".ipBlocks[0]"},
		{"address, number", f(fromOf, "{ipBlocks: [1]}"), sourceAt + ".ipBlocks[0]"},
		{"address, port", f(fromOf, "{ipBlocks: ['1.2.3.4:80']}"), sourceAt + ".ipBlocks[0]"},
		{"address, mask", f(fromOf, "{ipBlocks: [1.2.3.4/33]}"), sourceAt + ".ipBlocks[0]"},
		{"address, zone", f(fromOf, "{ipBlocks: ['fe80::1%eth0']}"), sourceAt + ".ipBlocks[0]"},
		{"address, IPv4 as IPv6", f(fromOf, "{ipBlocks: ['::ffff:1.2.3.4']}"), sourceAt + ".ipBlocks[0]"},
		{"not an address", f(fromOf, "{notIpBlocks: [hello]}"), sourceAt + ".notIpBlocks[0]"},
		{"remote address", f(fromOf, "{remoteIpBlocks: [1.2.3.4, abc]}"), sourceAt + ".remoteIpBlocks[1]"},
		{"not a remote address", f(fromOf, "{notRemoteIpBlocks: ['']}"), sourceAt + ".notRemoteIpBlocks[0]"},
		{"port", f(toOf, "{ports: ['65535', '0']}"), ""},
		{"port, too high", f(toOf, "{ports: ['80', '65536']}"), operation0 + ".ports[1]"},
		{"port, a name", f(toOf, "{notPorts: [http]}"), operation0 + ".notPorts[0]"},
		{"port, negative", f(toOf, "{ports: ['-1']}"), operation0 + ".ports[0]"},
		{"port, a number", f(toOf, "{ports: [80]}"), operation0 + ".ports[0]"},
		{"path, template", f(toOf, "{paths: ['/a/{*}', '/{*}/b/{**}', '/{**}/c', '/{**}/']}"), ""},
		{"path, brace", f(toOf, "{paths: ['/a/{b}']}"), operation0 + ".paths[0]"},
		{"path, more in the segment", f(toOf, "{paths: ['/a/{*}.txt']}"), operation0 + ".paths[0]"},
		{"path, operator after the last", f(toOf, "{notPaths: ['/{**}/a/{*}']}"), operation0 + ".notPaths[0]"},
		{"path, two of the last", f(toOf, "{paths: ['/{**}/{**}']}"), operation0 + ".paths[0]"},
		{"path, template and wildcard", f(toOf, "{paths: ['/*/a/{*}']}"), operation0 + ".paths[0]"},
		{"path, template and empty segment", f(toOf, "{paths: ['/a//{*}']}"), operation0 + ".paths[0]"},
		{"path, relative template", f(toOf, "{paths: ['a/{*}']}"), operation0 + ".paths[0]"},
		{"path, * within", f(toOf, "{paths: ['/a/*/b']}"), "~" + operation0 + ".paths[0]"},

		{"selector", "{selector: {matchLabels: {app: web}}}", ""},
		{"selector, empty value", "{selector: {matchLabels: {app: ''}}}", ""},
		{"selector, empty", "{selector: {}}", "~spec.selector"},
		{"selector, no labels", "{selector: {matchLabels: {}}}", "~spec.selector"},
		{"selector, null", "{selector: ~}", "~spec.selector"},
		{"selector, empty key", "{selector: {matchLabels: {'': web}}}", "spec.selector.matchLabels"},
		{"selector, wildcard", "{selector: {matchLabels: {app: 'web-*'}}}", "spec.selector.matchLabels[app]"},
		{"selector, wildcard in a key", "{selector: {matchLabels: {'a*': web}}}", "spec.selector.matchLabels[a*]"},
		{"selector, too long", "{selector: {matchLabels: {app: " + strings.Repeat("w", 64) + "}}}", "spec.selector.matchLabels[app]"},
		{"selector, expressions", "{selector: {matchExpressions: []}}", "spec.selector.matchExpressions"},
		{"selector, a number", "{selector: {matchLabels: {v: 1}}}", "spec.selector.matchLabels[v]"},
		{"target", "{targetRef: {kind: Gateway, group: gateway.networking.k8s.io, name: g}}", ""},
		{"target, list", "{targetRefs: [{kind: Service, group: '', name: s}, {kind: Service, group: core, name: t}]}", ""},
		{"target, service entry", "{targetRefs: [{kind: ServiceEntry, group: networking.istio.io, name: s}]}", ""},
		{"target, class elsewhere", "{targetRefs: [{kind: GatewayClass, group: gateway.networking.k8s.io, name: s}]}", "~spec.targetRefs[0]"},
		{"target, namespace", "{targetRef: {kind: Service, name: s, namespace: n}}", "spec.targetRef.namespace"},
		{"target, no name", "{targetRefs: [{kind: Service}]}", "spec.targetRefs[0].name"},
		{"target, empty name", "{targetRef: {kind: Service, name: ''}}", "spec.targetRef.name"},
		{"target, no kind", "{targetRef: {name: s}}", "spec.targetRef.kind"},
		{"target, kind", "{targetRef: {kind: Pod, name: s}}", "spec.targetRef.kind"},
		{"target, kind is no name", "{targetRef: {kind: Serv_ice, name: s}}", "spec.targetRef.kind"},
		{"target, group", "{targetRef: {kind: Gateway, group: wrong, name: s}}", "spec.targetRef.group"},
		{"target, group of another", "{targetRef: {kind: Service, group: gateway.networking.k8s.io, name: s}}", "spec.targetRef.group"},
		{"target, unknown field", "{targetRef: {kind: Service, name: s, port: 80}}", "spec.targetRef.port"},
		{"target and selector", "{targetRef: {kind: Service, name: s}, selector: {matchLabels: {a: b}}}", "spec"},
		{"targets and selector", "{targetRefs: [{kind: Service, name: s}], selector: {matchLabels: {a: b}}}", "spec"},
		{"targets and target", "{targetRefs: [{kind: Service, name: s}], targetRef: {kind: Service, name: s}}", "spec"},
		{"too many targets", "{targetRefs: [" + strings.Repeat("{kind: Service, name: s}, ", 17) + "]}", "spec.targetRefs"},

		{"condition, no key", f(whenOf, "{values: [a]}"), whenAt + ".key"},
		{"condition, empty key", f(whenOf, "{key: '', values: [a]}"), whenAt + ".key"},
		{"condition, null", f(whenOf, "~"), whenAt},
		{"condition, no values", f(whenOf, "{key: source.principal}"), whenAt},
		{"condition, empty values", f(whenOf, "{key: source.principal, values: [], notValues: []}"), whenAt},
		{"condition, empty value", f(whenOf, "{key: 'request.headers[:authority]', values: ['']}"), whenAt + ".values[0]"},
		{"condition, unknown field", f(whenOf, "{key: source.ip, value: [a]}"), whenAt + ".value"},
		{"condition, unknown key", f(whenOf, "{key: key1, values: [a]}"), whenAt + ".key"},
		{"condition, key of an old API", f(whenOf, "{key: destination.user, values: [a]}"), whenAt + ".key"},
		{"condition, name of an old API", f(whenOf, "{key: destination.name, values: [a]}"), whenAt + ".key"},
		{"condition, own namespace", f(whenOf, "{key: destination.namespace, values: [a]}"), whenAt + ".key"},
		{"condition, own labels", f(whenOf, "{key: 'destination.labels[app]', values: [a]}"), whenAt + ".key"},
		{"condition, address", f(whenOf, "{key: source.ip, values: [a.b.c.d]}"), whenAt + ".values[0]"},
		{"condition, not an address", f(whenOf, "{key: remote.ip, notValues: [a.b.c.d]}"), whenAt + ".notValues[0]"},
		{"condition, destination address", f(whenOf, "{key: destination.ip, values: [a.b.c.d]}"), whenAt + ".values[0]"},
		{"condition, port", f(whenOf, "{key: destination.port, values: ['70000']}"), whenAt + ".values[0]"},
		{"condition, account", f(whenOf, "{key: source.serviceAccount, values: ['a/*']}"), whenAt + ".values[0]"},
		{"condition, trust domain", f(whenOf, "{key: source.trustDomain, values: ['a*b']}"), whenAt + ".values[0]"},
		{"condition, header without brackets", f(whenOf, "{key: request.headers, values: [a]}"), whenAt + ".key"},
		{"condition, header without a name", f(whenOf, "{key: 'request.headers[]', values: [a]}"), whenAt + ".key"},
		{"condition, header with half a bracket", f(whenOf, "{key: 'request.headers[a', values: [a]}"), whenAt + ".key"},
		{"condition, header with more", f(whenOf, "{key: 'request.headers.x[a]', values: [a]}"), whenAt + ".key"},
		{"condition, header that is none", f(whenOf, "{key: 'request.headers[a b]', values: [a]}"), whenAt + ".key"},
		{"condition, claim without brackets", f(whenOf, "{key: request.auth.claims, values: [a]}"), whenAt + ".key"},
		{"condition, claim without a name", f(whenOf, "{key: 'request.auth.claims[a][]', values: [a]}"), whenAt + ".key"},
		{"condition, filter without a key", f(whenOf, "{key: experimental.envoy.filters.a, values: [a]}"), whenAt + ".key"},
		{"condition, filter without a name", f(whenOf, "{key: 'experimental.envoy.filters.[a]', values: [a]}"), whenAt + ".key"},
		{"condition, entry of a list of a filter", f(whenOf, "{key: 'experimental.envoy.filters.a[b]', values: ['[a]']}"), whenAt + ".values[0]"},

		{"everything", "{selector: {matchLabels: {app: web}}, rules: [{from: [{source: {principals: [a, 'b*', '*c', '*'], notPrincipals: [d], requestPrincipals: [i/s], namespaces: ['n*'], " +
			"notTrustDomains: [x], ipBlocks: [10.0.0.0/8], notRemoteIpBlocks: ['2001:db8::1']}}, {source: {serviceAccounts: [a/b], notServiceAccounts: [c], remoteIpBlocks: [1.2.3.4]}}], " +
			"to: [{operation: {hosts: ['*.example'], methods: [GET, 'P*'], paths: [/a, '/b/*', '/c/{*}'], notPorts: ['81']}}, {operation: {ports: ['80'], notPaths: ['*/x'], notHosts: [h], notMethods: [PUT]}}], " +
			"when: [{key: 'request.headers[x-a]', values: [b, '*']}, {key: 'request.auth.claims[a][b]', notValues: [c]}, {key: request.auth.audiences, values: [d]}, {key: request.auth.presenter, values: [e]}, " +
			"{key: destination.ip, values: [1.2.3.0/24]}, {key: connection.sni, notValues: ['*.f']}, {key: 'experimental.envoy.filters.g[h]', values: [i]}, {key: source.trustDomain, values: ['j*']}]}]}", ""},
		{"tokens", "{rules: [{from: [{source: {requestPrincipals: ['*']}}], when: [{key: 'request.auth.claims[groups]', values: [admin]}]}, {to: [{operation: {paths: [/healthz], methods: [GET, HEAD]}}]}]}", ""},
		{"deny others", "{action: DENY, rules: [{from: [{source: {notNamespaces: [shop, 'test-*']}}], to: [{operation: {ports: ['80', '443']}}]}, {when: [{key: source.ip, notValues: [10.0.0.0/8]}]}]}", ""},
		{"ask", "{action: CUSTOM, provider: {name: p}, rules: [{to: [{operation: {paths: ['/admin/*'], notHosts: [a]}}], when: [{key: source.ip, values: [1.2.3.4]}, {key: 'request.headers[x]', values: ['*']}]}]}", ""},
		{"deny by token on TCP", "{action: DENY, rules: [{from: [{source: {requestPrincipals: [a]}}]}]}", "~spec.rules[0]"},
		{"deny by method on TCP", "{action: DENY, rules: [{to: [{operation: {methods: [GET]}}]}]}", "~spec.rules[0]"},
		{"deny by method and principal on TCP", "{action: DENY, rules: [{from: [{source: {principals: [a]}}], to: [{operation: {methods: [GET]}}]}]}", "~spec.rules[0]"},
		{"deny by claim on TCP", "{action: DENY, rules: [{when: [{key: 'request.auth.claims[a]', values: [a]}]}]}", "~spec.rules[0]"},
		{"deny by port", "{action: DENY, rules: [{to: [{operation: {ports: ['80']}}]}]}", ""},
	}
	for _, list := range []string{"principals", "requestPrincipals", "namespaces", "ipBlocks", "remoteIpBlocks", "trustDomains", "serviceAccounts"} {
		for _, name := range []string{list, "not" + strings.ToUpper(list[:1]) + list[1:]} {
			cases = append(cases,
				wrong{"empty " + name, f(fromOf, "{"+name+": ['']}"), sourceAt + "." + name + "[0]"},
				wrong{"number in " + name, f(fromOf, "{"+name+": [1]}"), sourceAt + "." + name + "[0]"},
				wrong{"text for " + name, f(fromOf, "{"+name+": a}"), sourceAt + "." + name},
				wrong{"null for " + name, f(fromOf, "{"+name+": ~}"), sourceAt})
			if !strings.Contains(strings.ToLower(name), "ip") {
				at := sourceAt + "." + name
				cases = append(cases, wrong{"custom, " + name, "{action: CUSTOM, provider: {name: p}, " + f(fromOf, "{"+name+": [a]}")[1:], at})
			}
		}
	}
	for _, list := range []string{"hosts", "ports", "methods", "paths"} {
		for _, name := range []string{list, "not" + strings.ToUpper(list[:1]) + list[1:]} {
			cases = append(cases,
				wrong{"empty " + name, f(toOf, "{"+name+": ['1', '']}"), operation0 + "." + name + "[1]"},
				wrong{"number in " + name, f(toOf, "{"+name+": [1]}"), operation0 + "." + name + "[0]"})
		}
	}
	for _, key := range []string{"source.namespace", "source.principal", "source.serviceAccount", "source.trustDomain", "request.auth.principal", "request.auth.audiences",
		"request.auth.presenter", "request.auth.claims[a]"} {
		cases = append(cases, wrong{"custom, " + key, "{action: CUSTOM, provider: {name: p}, " + f(whenOf, "{key: '"+key+"', values: [a]}")[1:], whenAt})
	}
	return cases
}

func peers() []wrong {
	return []wrong{
		{"nothing", "{}", ""},
		{"no mode", "{mtls: {}}", ""},
		{"unset", "{mtls: {mode: UNSET}}", ""},
		{"mode", "{mtls: {mode: ON}}", "spec.mtls.mode"},
		{"mode, case", "{mtls: {mode: strict}}", "spec.mtls.mode"},
		{"mtls is text", "{mtls: STRICT}", "spec.mtls"},
		{"unknown field", "{mTLS: {mode: STRICT}}", "spec.mTLS"},
		{"unknown field of mtls", "{mtls: {modes: STRICT}}", "spec.mtls.modes"},
		{"selector, empty", "{selector: {}}", "~spec.selector"},
		{"selector", "{selector: {matchLabels: {a: b}}}", ""},
		{"target", "{targetRefs: [{kind: Service, name: s}]}", "spec.targetRefs"},
		{"ports", "{selector: {matchLabels: {a: b}}, portLevelMtls: {80: {mode: STRICT}, 65535: {}}}", ""},
		{"no ports", "{selector: {matchLabels: {a: b}}, portLevelMtls: {}}", "spec.portLevelMtls"},
		{"ports without a selector", "{portLevelMtls: {80: {mode: STRICT}}}", "spec.portLevelMtls"},
		{"ports with an empty selector", "{selector: {}, portLevelMtls: {80: {mode: STRICT}}}", "spec.portLevelMtls"},
		{"port 0", "{selector: {matchLabels: {a: b}}, portLevelMtls: {0: {mode: STRICT}}}", "spec.portLevelMtls[0]"},
		{"port 65536", "{selector: {matchLabels: {a: b}}, portLevelMtls: {65536: {mode: STRICT}}}", "spec.portLevelMtls[65536]"},
		{"port -1", "{selector: {matchLabels: {a: b}}, portLevelMtls: {-1: {mode: STRICT}}}", "spec.portLevelMtls[-1]"},
		{"port, a name", "{selector: {matchLabels: {a: b}}, portLevelMtls: {http: {mode: STRICT}}}", "spec.portLevelMtls[http]"},
		{"port, written otherwise", "{selector: {matchLabels: {a: b}}, portLevelMtls: {'080': {mode: DISABLE}}}", "spec.portLevelMtls[080]"},
		{"port, null", "{selector: {matchLabels: {a: b}}, portLevelMtls: {80: ~}}", "spec.portLevelMtls[80]"},
		{"port, mode", "{selector: {matchLabels: {a: b}}, portLevelMtls: {80: {mode: BLAH}}}", "spec.portLevelMtls[80].mode"},
		{"dry run", fmt.Sprintf(annotated, "true") + "{}", "metadata.annotations[istio.io/dry-run]"},
	}
}

func requests() []wrong {
	rule := func(s string) string { return "{jwtRules: [{issuer: 'https://issuer.example', " + s + "}]}" }
	const at = "spec.jwtRules[0]"
	return []wrong{
		{"nothing", "{}", ""},
		{"selector alone", "{selector: {matchLabels: {a: b}}}", ""},
		{"dry run", fmt.Sprintf(annotated, "true") + "{}", "metadata.annotations[istio.io/dry-run]"},
		{"rule is null", "{jwtRules: [~]}", at},
		{"rule is empty", "{jwtRules: [{}]}", at},
		{"issuer is empty", "{jwtRules: [{issuer: ''}]}", at + ".issuer"},
		{"no issuer, but keys", "{jwtRules: [{jwksUri: 'https://issuer.example/keys'}]}", "~" + at},
		{"no issuer, inline keys", "{jwtRules: [{jwks: '{\"keys\": []}'}]}", at},
		{"issuer that has no keys", "{jwtRules: [{issuer: me}]}", "~" + at + ".issuer"},
		{"unknown field", rule("jwksURI: x"), at + ".jwksURI"},
		{"audiences", rule("audiences: [a, b]"), ""},
		{"audience is empty", rule("audiences: [a, '']"), at + ".audiences[1]"},
		{"URI", rule("jwksUri: 'https://issuer.example:8443/keys'"), ""},
		{"URI as the schema has it, too", rule("jwks_uri: 'https://issuer.example/keys'"), ""},
		{"URI, in the clear", rule("jwksUri: 'http://issuer.example/keys'"), "~" + at + ".jwksUri"},
		{"URI, no scheme", rule("jwksUri: issuer.example/keys"), at + ".jwksUri"},
		{"URI, scheme", rule(`jwksUri: "hTPp\\blah"`), at + ".jwksUri"},
		{"URI, file", rule("jwksUri: 'file:///etc/passwd'"), at + ".jwksUri"},
		{"URI, port", rule("jwksUri: 'https://issuer.example:not-a-number'"), at + ".jwksUri"},
		{"URI, port out of range", rule("jwksUri: 'https://issuer.example:65536/'"), at + ".jwksUri"},
		{"URI, password", rule("jwksUri: 'https://u:p@issuer.example/'"), at + ".jwksUri"},
		{"URI, empty", rule("jwksUri: ''"), at + ".jwksUri"},
		{"URI, too long", rule("jwksUri: 'https://issuer.example/" + strings.Repeat("a", 2048) + "'"), at + ".jwksUri"},
		{"URI and keys", rule("jwksUri: 'https://issuer.example/', jwks: '{\"keys\": []}'"), at},
		{"both URIs", rule("jwksUri: 'https://issuer.example/', jwks_uri: 'https://issuer.example/'"), at},
		{"keys", rule("jwks: '" + publicJWKS + "'"), ""},
		{"a key", rule("jwks: '" + publicJWK + "'"), ""},
		{"keys, none", rule(`jwks: '{"keys": []}'`), ""},
		{"keys, not JSON", rule("jwks: foo"), at + ".jwks"},
		{"keys, no keys", rule(`jwks: '{}'`), at + ".jwks"},
		{"keys, half of one", rule(`jwks: '{"keys": [{"kty": "RSA", "e": "AQAB"}]}'`), at + ".jwks"},
		{"keys, private", rule("jwks: '" + privateJWKS + "'"), "~" + at + ".jwks"},
		{"header", rule("fromHeaders: [{name: x-jwt, prefix: 'Bearer '}]"), ""},
		{"header, no name", rule("fromHeaders: [{prefix: a}]"), at + ".fromHeaders[0].name"},
		{"header, empty name", rule("fromHeaders: [{name: ''}]"), at + ".fromHeaders[0].name"},
		{"header, bad name", rule("fromHeaders: [{name: 'a b'}]"), at + ".fromHeaders[0].name"},
		{"header, null", rule("fromHeaders: [~]"), at + ".fromHeaders[0]"},
		{"header, unknown field", rule("fromHeaders: [{name: a, value: b}]"), at + ".fromHeaders[0].value"},
		{"parameter, empty", rule("fromParams: ['']"), at + ".fromParams[0]"},
		{"cookie, empty", rule("fromCookies: [a, '']"), at + ".fromCookies[1]"},
		{"claims to headers", rule("outputClaimToHeaders: [{header: x-a, claim: a}]"), ""},
		{"claim to header, null", rule("outputClaimToHeaders: [~]"), at + ".outputClaimToHeaders[0]"},
		{"claim to header, no claim", rule("outputClaimToHeaders: [{header: x}]"), at + ".outputClaimToHeaders[0].claim"},
		{"claim to header, empty claim", rule("outputClaimToHeaders: [{header: x, claim: ''}]"), at + ".outputClaimToHeaders[0].claim"},
		{"claim to header, no header", rule("outputClaimToHeaders: [{claim: x}]"), at + ".outputClaimToHeaders[0].header"},
		{"claim to header, empty header", rule("outputClaimToHeaders: [{claim: x, header: ''}]"), at + ".outputClaimToHeaders[0].header"},
		{"claim to header, bad header", rule("outputClaimToHeaders: [{claim: x, header: ':authority'}]"), at + ".outputClaimToHeaders[0].header"},
		{"payload to a bad header", rule("outputPayloadToHeader: 'a b'"), at + ".outputPayloadToHeader"},
		{"forward", rule("forwardOriginalToken: true"), ""},
		{"forward, text", rule("forwardOriginalToken: 'true'"), at + ".forwardOriginalToken"},
		{"timeout", rule("timeout: 1.5s"), ""},
		{"timeout, text", rule("timeout: apple"), at + ".timeout"},
		{"timeout, too short", rule("timeout: 10us"), at + ".timeout"},
		{"timeout, parts of a millisecond", rule("timeout: 1500us"), at + ".timeout"},
		{"timeout, negative", rule("timeout: -5s"), at + ".timeout"},
		{"spaces", rule("spaceDelimitedClaims: [roles]"), ""},
		{"spaces, empty", rule("spaceDelimitedClaims: ['']"), at + ".spaceDelimitedClaims[0]"},
		{"spaces, too many", rule("spaceDelimitedClaims: [" + strings.Repeat("a, ", 65) + "]"), at + ".spaceDelimitedClaims"},
		{"presence", rule("presence: OPTIONAL"), ""},
		{"presence, unknown", rule("presence: MANDATORY"), at + ".presence"},
		{"presence, required", rule("presence: REQUIRED"), ""},
		{"target and selector", "{targetRef: {kind: Service, name: s}, selector: {matchLabels: {a: b}}}", "spec"},
		{"target, namespace", "{targetRef: {kind: Service, name: s, namespace: n}}", "spec.targetRef.namespace"},
		{"target, group", "{targetRef: {kind: Service, group: __, name: s}}", "spec.targetRef.group"},
		{"target, kind", "{targetRef: {kind: Serv_ice, name: s}}", "spec.targetRef.kind"},
	}
}

const (
	publicJWK   = `{"kty": "EC", "crv": "P-256", "kid": "a", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}`
	publicJWKS  = `{"keys": [` + publicJWK + `]}`
	secret      = "jpsQnnGQmL-YBIffH1136cspYG6-0iY7X1fCE9-E9LI" // the example key from RFC 7515
	privateJWKS = `{"keys": [` + publicJWK + `, {"kty": "EC", "crv": "P-256", "kid": "b", "d": "` + secret + `", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}`
)

// TestPrivateKeys checks that private keys and URL passwords appear neither in the parsed policy nor in errors.
func TestPrivateKeys(t *testing.T) {
	o := read(t, KindRequest, "", "{jwtRules: [{issuer: 'https://i', jwks: '"+privateJWKS+"'}]}")
	if len(o.Errors) > 0 || len(o.Warnings) != 1 || o.Request == nil {
		t.Fatalf("%v, %v", o.Errors, o.Warnings)
	}
	if jwks := o.Request.Rules[0].JWKS; strings.Contains(jwks, secret) || strings.Count(jwks, `"kid"`) != 2 {
		t.Errorf("kept %s", jwks)
	}
	if o := read(t, KindRequest, "", "{jwtRules: [{issuer: i, jwksUri: 'ftp://u:"+secret+"@host'}]}"); len(o.Errors) == 0 || strings.Contains(fmt.Sprint(o.Errors), secret) {
		t.Errorf("errors %v", o.Errors)
	}
	half := read(t, KindRequest, "", `{jwtRules: [{issuer: 'https://i', jwks: '{"keys": [{"kty": "EC", "d": "`+secret+`"}]} trailing'}]}`)
	if len(half.Errors) == 0 || strings.Contains(fmt.Sprint(half.Errors), secret) {
		t.Errorf("errors %v", half.Errors)
	}
	if one := read(t, KindRequest, "", "{jwtRules: [{issuer: 'https://i', jwks: '"+publicJWK+"'}]}"); one.Request == nil || !strings.HasPrefix(one.Request.Rules[0].JWKS, `{"keys":[`) {
		t.Errorf("a single key is no set: %v", one.Request)
	}
}

// TestModel checks that the fields and match types of an AuthorizationPolicy are converted to the expected model.
func TestModel(t *testing.T) {
	o := read(t, KindAuthorization, `, creationTimestamp: "2026-01-31T12:00:00Z", resourceVersion: "7", annotations: {istio.io/dry-run: "true"}`, `
  {selector: {matchLabels: {app: web}}, action: DENY, rules: [
   {from: [{source: {principals: [td/ns/a/sa/b, 'p*', '*s', '*'], notNamespaces: [bad]}}, {source: {serviceAccounts: [x/y, z]}}],
    to: [{operation: {paths: [/a/*, '/b/{*}'], hosts: [h], notMethods: [GET], ports: ['80']}}],
    when: [{key: 'request.headers[X-Name]', values: [v]}, {key: 'request.auth.claims[a][b]', notValues: [c]},
           {key: 'experimental.envoy.filters.network.x[k]', values: [v]}, {key: source.ip, values: [10.1.2.3/8]}, {key: destination.port, values: ['81']}]}]}`)
	exact := func(s string) policy.Value { return policy.Value{Type: policy.Exact, Text: s} }
	rule := "spec.rules[0]."
	want := &policy.Authorization{
		Ref: policy.Ref{Kind: KindAuthorization, Namespace: "shop", Name: "it"}, Created: time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC),
		Target: policy.Target{Namespace: "shop", Labels: map[string]string{"app": "web"}}, Action: policy.Deny, DryRun: true,
		Rules: []policy.Rule{{
			From: []policy.Clause{
				{
					{Field: policy.FieldPrincipal, Values: []policy.Value{exact("td/ns/a/sa/b"), {Type: policy.Prefix, Text: "p"}, {Type: policy.Suffix, Text: "s"}, {Type: policy.Present}},
						At: rule + "from[0].source.principals"},
					{Field: policy.FieldNamespace, Not: []policy.Value{exact("bad")}, At: rule + "from[0].source.notNamespaces"},
				},
				{{Field: policy.FieldServiceAccount, Values: []policy.Value{exact("x/y"), exact("shop/z")}, At: rule + "from[1].source.serviceAccounts"}},
			},
			To: []policy.Clause{{
				{Field: policy.FieldHost, Values: []policy.Value{exact("h")}, At: rule + "to[0].operation.hosts"},
				{Field: policy.FieldMethod, Not: []policy.Value{exact("GET")}, At: rule + "to[0].operation.notMethods"},
				{Field: policy.FieldPath, Values: []policy.Value{{Type: policy.Prefix, Text: "/a/"}, {Type: policy.Template, Text: "/b/{*}"}}, At: rule + "to[0].operation.paths"},
				{Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: 80}}, At: rule + "to[0].operation.ports"},
			}},
			When: policy.Clause{
				{Field: policy.FieldHeader, Key: []string{"x-name"}, Values: []policy.Value{exact("v")}, At: rule + "when[0]"},
				{Field: policy.FieldClaim, Key: []string{"a", "b"}, Not: []policy.Value{exact("c")}, At: rule + "when[1]"},
				{Field: policy.FieldMetadata, Key: []string{"envoy.filters.network.x", "k"}, Values: []policy.Value{exact("v")}, At: rule + "when[2]"},
				{Field: policy.FieldSourceIP, Values: []policy.Value{{Type: policy.Network, Net: netip.MustParsePrefix("10.0.0.0/8")}}, At: rule + "when[3]"},
				{Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: 81}}, At: rule + "when[4]"},
			},
		}},
	}
	if len(o.Errors) > 0 || !reflect.DeepEqual(o.Authorization, want) {
		t.Errorf("errors %v\ngot  %+v\nwant %+v", o.Errors, o.Authorization, want)
	}
	if o.Resource != "7" || o.Source != "file:1" || !reflect.DeepEqual(o.Target, want.Target) {
		t.Errorf("%+v", o)
	}
}

// TestModelsOfAuthentication checks that PeerAuthentication and RequestAuthentication are converted to the expected
// models.
func TestModelsOfAuthentication(t *testing.T) {
	o := read(t, KindPeer, "", "{selector: {matchLabels: {a: b}}, mtls: {mode: STRICT}, portLevelMtls: {80: {mode: DISABLE}, 81: {mode: UNSET}, 82: {}}}")
	want := &policy.PeerAuthentication{
		Ref: policy.Ref{Kind: KindPeer, Namespace: "shop", Name: "it"}, Target: policy.Target{Namespace: "shop", Labels: map[string]string{"a": "b"}},
		Mode: policy.Strict, Ports: map[uint16]policy.Mode{80: policy.Disable, 81: policy.Unset, 82: policy.Unset},
	}
	if !reflect.DeepEqual(o.Peer, want) {
		t.Errorf("errors %v, got %+v", o.Errors, o.Peer)
	}
	o = read(t, KindRequest, "", `{targetRefs: [{kind: Gateway, group: gateway.networking.k8s.io, name: g}], jwtRules: [{issuer: i, audiences: [a], jwks_uri: 'https://i/k',
	  fromHeaders: [{name: h, prefix: 'B '}], fromParams: [p], fromCookies: [c], outputPayloadToHeader: x-p, outputClaimToHeaders: [{header: x-c, claim: c}],
	  forwardOriginalToken: true, timeout: 2s, spaceDelimitedClaims: [roles]}]}`)
	asked := &policy.RequestAuthentication{
		Ref:    policy.Ref{Kind: KindRequest, Namespace: "shop", Name: "it"},
		Target: policy.Target{Namespace: "shop", Refs: []policy.TargetRef{{Group: "gateway.networking.k8s.io", Kind: "Gateway", Namespace: "shop", Name: "g"}}},
		Rules: []policy.JWTRule{{
			Issuer: "i", Audiences: []string{"a"}, JWKSURI: "https://i/k", FromHeaders: []policy.JWTHeader{{Name: "h", Prefix: "B "}}, FromParams: []string{"p"},
			FromCookies: []string{"c"}, OutputPayloadToHeader: "x-p", OutputClaimToHeaders: []policy.ClaimToHeader{{Header: "x-c", Claim: "c"}},
			ForwardOriginalToken: true, Timeout: 2 * time.Second, SpaceDelimitedClaims: []string{"roles"}, At: "spec.jwtRules[0]",
		}},
	}
	if !reflect.DeepEqual(o.Request, asked) {
		t.Errorf("errors %v, got %+v", o.Errors, o.Request)
	}
}

// TestFiles checks parsing of files with multiple documents, lists, objects that are not policies, and malformed YAML.
func TestFiles(t *testing.T) {
	const file = `# comment
apiVersion: v1
kind: Service
metadata: {name: web}
---
apiVersion: security.istio.io/v1beta1
kind: PeerAuthentication
metadata: {name: a, creationTimestamp: null, labels: {x: z}}
---
apiVersion: v1
kind: List
items:
- apiVersion: security.istio.io/v1
  kind: PeerAuthentication
  metadata: {name: b, namespace: istio-system}
- apiVersion: security.istio.io/v1
  kind: PeerAuthentication
  metadata: {name: b, namespace: istio-system}
--- # and
apiVersion: security.istio.io/v1
kind: AuthorisationPolicy
metadata: {name: c}
---
apiVersion: security.istio.io/v1alpha1
kind: AuthorizationPolicy
metadata: {name: d}
---
apiVersion: policies.example/v1
kind: AuthorizationPolicy
metadata: {name: e}
---
kind: AuthorizationPolicy
metadata: {name: F, namespace: a.b, names: x}
`
	objects, others, err := Options{DefaultNamespace: "here"}.ParseYAML([]byte(file), "f.yaml")
	if err != nil || len(others) != 1 || !strings.HasPrefix(others[0], "f.yaml:2: Service web") {
		t.Fatalf("%v, %v", others, err)
	}
	var got []string
	for _, o := range objects {
		fields := ""
		for _, p := range o.Errors {
			fields += " " + p.Field
		}
		got = append(got, fmt.Sprintf("%s %s in %q%s", o.Source, o.Ref, o.Target.Namespace, fields))
	}
	want := []string{
		`f.yaml:6 PeerAuthentication here/a in "here"`,
		`f.yaml:10: items[0] PeerAuthentication istio-system/b in ""`,
		`f.yaml:10: items[1] PeerAuthentication istio-system/b in "" metadata.name`,
		`f.yaml:20 AuthorisationPolicy here/c in "here" kind`,
		`f.yaml:24 AuthorizationPolicy here/d in "here" apiVersion`,
		`f.yaml:28 AuthorizationPolicy here/e in "here" apiVersion`,
		`f.yaml:32 AuthorizationPolicy a.b/F in "a.b" apiVersion metadata.names metadata.name metadata.namespace`,
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for _, bad := range []string{"a: [", "kind: A\nkind: B\n", "kind: X\nmetadata: 7\n"} {
		if _, _, err := (Options{}).ParseYAML([]byte(bad), "g.yaml"); err == nil || !strings.HasPrefix(err.Error(), "reading g.yaml: ") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// TestObjects checks that ParseJSON accepts objects as an API server sends them, and reports an error for malformed or
// oversized input.
func TestObjects(t *testing.T) {
	for text, field := range map[string]string{
		`{"apiVersion":"security.istio.io/v1","kind":"PeerAuthentication","metadata":{"name":"a","namespace":"b","uid":"u","generation":2,"managedFields":[{}],"creationTimestamp":"2026-01-31T12:00:00Z"},"spec":{},"status":{"x":1}}`: "-",
		`{"apiVersion":"security.istio.io/v1","kind":"PeerAuthentication","metadata":{"name":"a"},"status":{}}`:                                                                                                                         "-",
		`{"apiVersion":"security.istio.io/v1","kind":"PeerAuthentication","metadata":{"name":"a"},"specs":{}}`:                                                                                                                          "specs",
		`{"apiVersion":"security.istio.io/v1","kind":"PeerAuthentication","metadata":{"name":"a","creationTimestamp":"today"}}`:                                                                                                         "metadata.creationTimestamp",
		`{"apiVersion":"security.istio.io/v1","kind":"PeerAuthentication"}`:                                                                                                                                                             "metadata",
		`{"apiVersion":"security.istio.io/v1","kind":"PeerAuthentication","metadata":[]}`:                                                                                                                                               "metadata",
		`{"apiVersion":"security.istio.io/v1","kind":"PeerAuthentication","kind":"PeerAuthentication","metadata":{"name":"a"}}`:                                                                                                         "",
		`[]`:   "",
		`null`: "",
		``:     "",
		`{"a":"` + strings.Repeat("a", MaxObject) + `"}`: "",
	} {
		o := Options{}.ParseJSON([]byte(text), "cluster")
		if field == "-" != (len(o.Errors) == 0) || (field != "-" && o.Errors[0].Field != field) {
			t.Errorf("%.200s: errors %v, want one at %q", text, o.Errors, field)
		}
	}
}

// TestD26TargetOfWhatIsWrong checks that an invalid object still has a target, which errs toward selecting too many
// workloads.
func TestD26TargetOfWhatIsWrong(t *testing.T) {
	for spec, want := range map[string]policy.Target{
		"{action: NO, selector: {matchLabels: {app: web}}}":             {Namespace: "shop", Labels: map[string]string{"app": "web"}},
		"{selector: {matchLabels: {app: 'web*', v: a}}}":                {Namespace: "shop", Labels: map[string]string{"v": "a"}},
		"{action: NO, targetRefs: [{kind: Service, name: s, more: 1}]}": {Namespace: "shop", Refs: []policy.TargetRef{{Kind: "Service", Namespace: "shop", Name: "s"}}},
		"[]": {Namespace: "shop"},
	} {
		o := read(t, KindAuthorization, "", spec)
		if len(o.Target.Labels) == 0 {
			o.Target.Labels = nil
		}
		if len(o.Errors) == 0 || o.Authorization != nil || !reflect.DeepEqual(o.Target, want) {
			t.Errorf("%s: errors %v, target %+v", spec, o.Errors, o.Target)
		}
	}
}

// TestManyErrors checks that the number of errors and the length of each are bounded.
func TestManyErrors(t *testing.T) {
	o := read(t, KindAuthorization, "", fmt.Sprintf(fromOf, "{ipBlocks: ["+strings.Repeat(strings.Repeat("ä", 300)+", ", 500)+"]}"))
	if len(o.Errors) != maxProblems {
		t.Errorf("%d errors", len(o.Errors))
	}
	for _, p := range o.Errors {
		if len(p.String()) > 500 {
			t.Errorf("%d bytes: %s", len(p.String()), p)
		}
	}
}

// TestItemsKeepTheirPlaces checks that an error gives a list item's original index, even if an earlier item was dropped
// as invalid.
func TestItemsKeepTheirPlaces(t *testing.T) {
	o := read(t, KindAuthorization, "", `{rules: [{from: [{source: {ipBlocks: [3, "x"], serviceAccounts: ["", "a*"]}}], to: [{operation: {ports: [80, "0x50"], paths: ["", "/{*}x"]}}]}]}`)
	said := fmt.Sprint(o.Errors)
	for _, want := range []string{"ports[0]", "ports[1]", "ipBlocks[0]", "ipBlocks[1]", "serviceAccounts[0]", "serviceAccounts[1]", "paths[0]", "paths[1]"} {
		if strings.Count(said, want) != 1 {
			t.Errorf("%s is named %d times, not once: %s", want, strings.Count(said, want), said)
		}
	}
}
