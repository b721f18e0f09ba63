package linkerd_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
)

func withClient(spec string) string {
	return object("ServerAuthorization", "a", "server: {name: srv}, client: {"+spec+"}")
}

func filtered(filter string) string {
	return object("HTTPRoute", "a", "parentRefs: ["+toSrv+"], rules: [{filters: ["+filter+"]}]")
}

// parseCases map an object to the start of its first error, or to "" if it is valid.
var parseCases = map[string]string{
	authorize("a", "{group: core, kind: namespace, name: emoji}"):                                    "",
	authorize("a", "{group: gateway.networking.k8s.io, kind: GRPCRoute, name: a}"):                   "",
	authorize("a", "{group: gateway.networking.k8s.io, kind: TLSRoute, name: a}"):                    `spec.targetRef.kind: is "TLSRoute"`,
	authorize("a", "{kind: Service, name: a}"):                                                       "spec.targetRef.kind: a Service cannot",
	authorize("a", "{group: apps, kind: Deployment, name: a}"):                                       "spec.targetRef.kind: a Deployment can",
	authorize("a", "{kind: Server, name: a}"):                                                        "spec.targetRef.group:",
	authorize("a", ref("Server", "a, namespace: b")):                                                 "spec.targetRef.namespace:",
	authorize("a", toSrv, byTLS, byAnyone):                                                           "",
	authorize("a", toSrv, byNet, byNet):                                                              "",
	authorize("a", toSrv, byTLS, byWeb):                                                              "",
	authorize("a", toSrv, `{kind: ServiceAccount, name: "*"}`):                                       "spec.requiredAuthenticationRefs[0].name:",
	object("AuthorizationPolicy", "a", "targetRef: "+toSrv):                                          "spec.requiredAuthenticationRefs: is missing",
	identities("a", "spiffe://td, a.b, '*.b'"):                                                       "",
	identities("a", "system.local."):                                                                 "spec.identities[0]:",
	identities("a", "spiffe://td/"):                                                                  "spec.identities[0]:",
	identities("a", "'spiffe://td:80/a'"):                                                            "spec.identities[0]:",
	identities("a", "7"):                                                                             "spec.identities[0]: should be a string",
	object("MeshTLSAuthentication", "a", "identities: [a], identityRefs: ["+byWeb+"]"):               "spec: should have either",
	object("MeshTLSAuthentication", "a", "identityRefs: [{kind: Namespace, name: a, namespace: b}]"): "spec.identityRefs[0].namespace:",
	networks("a", "{cidr: 10.0.0.1}, {cidr: 'fd00::/8', except: ['fd00::1']}"):                       "",
	networks("a", ""): "spec.networks:",
	networks("a", "{cidr: 10.0.0.0/8, except: [10.0.0.0/8]}"):                                    "spec.networks[0].except[0]: 10.0.0.0/8 excludes all",
	networks("a", "{cidr: 10.0.0.0/8, except: [11.0.0.1]}"):                                      "spec.networks[0].except[0]: 11.0.0.1/32 is not within",
	networks("a", "{cidr: 10.0.0.0/33}"):                                                         "spec.networks[0].cidr:",
	server("a", "accessPolicy: foo"):                                                             "spec.accessPolicy:",
	server("a", "proxyProtocol: http"):                                                           "spec.proxyProtocol:",
	server("a", "protocol: TLS"):                                                                 "spec.protocol: is an unknown field",
	object("Server", "a", "port: 80"):                                                            "spec.podSelector: is missing",
	object("Server", "a", "podSelector: {}, port: '80'"):                                         "spec.port: is the string",
	object("Server", "a", "podSelector: {}, port: 65536"):                                        "spec.port:",
	object("Server", "a", "podSelector: {app: a}, port: 80"):                                     "spec.podSelector.app: is an unknown field",
	object("Server", "a", "podSelector: {matchExpressions: [{key: a, operator: Is}]}, port: 80"): "spec.podSelector: invalid",
	object("server", "a", "podSelector: {}, port: 80"):                                           `kind: is "server"; did you mean Server?`,
	object("Servers", "a", ""):                                                                   "kind:",
	strings.Replace(srv, "policy.linkerd", "polciy.linkerd", 1):                                  "apiVersion:",
	withClient("unauthenticated: true, meshTLS: {identities: [a]}"):                              "spec.client.meshTLS: cannot",
	withClient("meshTLS: {unauthenticatedTLS: true, identities: [a]}"):                           "spec.client.meshTLS: should have either",
	withClient("meshTLS: {serviceAccounts: [{name: a}]}"):                                        "",
	withClient("networks: [{cidr: 10.0.0.0/8}]"):                                                 "spec.client: should have",
	route("a", "{path: {type: RegularExpression, value: '('}}"):                                  "spec.rules[0].matches[0].path.value:",
	route("a", "{method: get}"):                                                                  "spec.rules[0].matches[0].method:",
	object("HTTPRoute", "a", "parentRefs: ["+toSrv+"], rules: [{match: []}]"):                    "spec.rules[0].match: is an unknown field",
	filtered("{type: RequestRedirect, requestRedirect: {scheme: https}}"):                        "",
	filtered("{type: ResponseHeaderModifier, responseHeaderModifier: {}}"):                       "",
	filtered("{type: URLRewrite, urlRewrite: {}}"):                                               "spec.rules[0].filters[0]: a filter",
}

func TestParse(t *testing.T) {
	for manifest, want := range parseCases {
		objects, err := parse.Parser{DefaultNamespace: "emoji"}.ParseYAML([]byte(manifest), "test")
		if err != nil || len(objects) != 1 {
			t.Errorf("%s: %d objects, %v", manifest, len(objects), err)
			continue
		}
		got := strings.Trim(fmt.Sprint(objects[0].Errors), "[]")
		if !strings.HasPrefix(got, want) || (want == "" && got != "") {
			t.Errorf("%s: errors are %q; want %q", manifest, got, want)
		}
	}
}

func TestOtherObjectsAreSkipped(t *testing.T) {
	for _, manifest := range []string{
		object("gateway HTTPRoute", "a", "parentRefs: [{name: gateway}], rules: [{filters: [{type: URLRewrite}]}]"),
		object("HTTPRoute", "a", "parentRefs: [{group: core, kind: Service, name: a}]"),
		object("EgressNetwork", "a", ""),
		"{apiVersion: example.com/v1, kind: Server, metadata: {name: a}}",
	} {
		if objects, err := (parse.Parser{}).ParseYAML([]byte(manifest), "test"); err != nil || len(objects) > 0 {
			t.Errorf("%s: %d objects, %v; want none", manifest, len(objects), err)
		}
	}
}

func TestConfigErrorsNameTheKey(t *testing.T) {
	for key, c := range map[string]linkerd.Config{
		"defaultPolicy:": {DefaultPolicy: "allow"}, "controlNamespace:": {ControlNamespace: "a.b"},
		"identityDomain:": {IdentityDomain: "A"}, "probeNetworks[0]:": {ProbeNetworks: []string{"all"}},
	} {
		if _, err := c.Settings(); err == nil || !strings.HasPrefix(err.Error(), key) {
			t.Errorf("%+v: %v; want %s", c, err, key)
		}
	}
}

// Any object, valid or not, must give a set that agents accept and can compile.
func FuzzParse(f *testing.F) {
	for manifest := range parseCases {
		f.Add(manifest)
	}
	f.Fuzz(func(t *testing.T, manifest string) {
		p := parse.Parser{DefaultNamespace: "emoji"}
		objects, _ := p.ParseYAML([]byte(manifest+"\n---\n"+srv+"---\n"+authorize("ap", toSrv, ref("MeshTLSAuthentication", "a"))), "")
		w := policy.Workload{Namespace: "emoji", Labels: map[string]string{"app": "web"}}
		sets := collect.Map([]policy.Workload{w}, attach.NewFixed(p.Resolver(), policy.Mesh{}, objects).Set)
		e, err := policy.NewEffective(sets[0])
		if err == nil {
			_, err = envoy.Compile(e, envoy.Options{})
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}
