package linkerd_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/test/fields"
)

// classify returns a table from lists of paths.
func classify(enforced, irrelevant, unsupported string) fields.Table {
	table := fields.Table{}
	for class, paths := range map[fields.Class]string{
		fields.Enforced: enforced, fields.Irrelevant: irrelevant, fields.Unsupported: unsupported,
	} {
		for path := range strings.FieldsSeq(paths) {
			table[path] = class
		}
	}
	return table
}

// under returns the paths of several fields of one object.
func under(parent, names string) string {
	return " " + parent + "." + strings.Join(strings.Fields(names), " "+parent+".") + " "
}

const (
	selectorFields = "matchLabels matchExpressions.key matchExpressions.operator matchExpressions.values"
	selector       = "{matchLabels: {a: b}, matchExpressions: [{key: c, operator: In, values: [d]}]}"
	headerMatch    = "headers: [{type: Exact, name: a, value: b}]"
	addHeader      = "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {add: [{name: a, value: b}]}}]"
	parents        = "hostnames: [a], parentRefs: [{group: policy.linkerd.io, kind: Server, name: srv, namespace: emoji}, " +
		"{group: policy.linkerd.io, kind: Server, name: b, port: 1}, " +
		"{group: policy.linkerd.io, kind: Server, name: c, sectionName: a}], "
)

var (
	// As in Linkerd, a reference with a port or a section attaches nothing.
	routeFields = "hostnames" + under("parentRefs", "group kind name namespace port sectionName") +
		under("rules", "filters.type filters.requestHeaderModifier.add.name filters.requestHeaderModifier.add.value") +
		under("rules.matches.headers", "type name value")
	httpFields = routeFields +
		under("rules.matches", "method path.type path.value queryParams.type queryParams.name queryParams.value")
	// Linkerd ignores these on a Server's route too.
	outbound = under("rules", "name backendRefs.* sessionPersistence.* filters.responseHeaderModifier.*") +
		"useDefaultGateways"
	// Linkerd's proxy applies these filters, and every other proxy denies what their rule matches.
	editing  = under("rules.filters.requestHeaderModifier", "set.* remove")
	redirect = " rules.filters.requestRedirect.* "

	httpSample = parents + "rules: [{matches: [{method: GET, path: {type: Exact, value: /a}, " + headerMatch +
		", queryParams: [{type: Exact, name: a, value: b}]}], " + addHeader + "}]"
)

// classes has each kind's table, and valid specs that together set its enforced fields.
var classes = map[string]struct {
	table   fields.Table
	samples []string
}{
	// An ExternalWorkload gets neither an identity nor a policy, so there is no port to close.
	"Server": {
		classify("port proxyProtocol accessPolicy"+under("podSelector", selectorFields), "externalWorkloadSelector.*", ""),
		[]string{"podSelector: " + selector + ", port: 80, proxyProtocol: TLS, accessPolicy: audit"},
	},
	"AuthorizationPolicy": {
		classify(under("targetRef", "group kind name")+under("requiredAuthenticationRefs", "group kind name namespace"),
			"", ""),
		[]string{"targetRef: " + toSrv + ", requiredAuthenticationRefs: [{group: core, kind: ServiceAccount, name: a, " +
			"namespace: b}]"},
	},
	"MeshTLSAuthentication": {
		classify("identities"+under("identityRefs", "group kind name namespace"), "", ""),
		[]string{"identities: [a]", "identityRefs: [{group: core, kind: ServiceAccount, name: a, namespace: b}]"},
	},
	"NetworkAuthentication": {
		classify("networks.cidr networks.except", "", ""), []string{"networks: [{cidr: 0.0.0.0/1, except: [10.0.0.1]}]"},
	},
	"ServerAuthorization": {
		classify("server.name"+under("server.selector", selectorFields)+
			under("client", "unauthenticated networks.cidr networks.except")+
			under("client.meshTLS", "identities unauthenticatedTLS serviceAccounts.name serviceAccounts.namespace"), "", ""),
		[]string{
			"server: {name: a}, client: {unauthenticated: true, networks: [{cidr: 0.0.0.0/1, except: [10.0.0.1]}]}",
			"server: {selector: " + selector + "}, client: {meshTLS: {unauthenticatedTLS: true}}",
			"server: {name: a}, client: {meshTLS: {identities: [a], serviceAccounts: [{name: a, namespace: b}]}}",
		},
	},
	"HTTPRoute": {classify(httpFields, "rules.backendRefs.* rules.timeouts.*", editing+redirect), []string{httpSample}},
	"gateway HTTPRoute": {
		classify(httpFields, outbound+" rules.timeouts.* rules.retry.*",
			editing+redirect+under("rules.filters", "cors.* extensionRef.* externalAuth.* requestMirror.* urlRewrite.*")),
		[]string{httpSample},
	},
	"gateway GRPCRoute": {
		classify(routeFields+under("rules.matches.method", "type service method"), outbound,
			editing+under("rules.filters", "extensionRef.* requestMirror.*")),
		[]string{parents + "rules: [{matches: [{method: {type: Exact, service: a, method: b}, " + headerMatch + "}], " +
			addHeader + "}]"},
	},
}

func TestEveryFieldIsClassified(t *testing.T) {
	for _, k := range linkerd.Kinds {
		kind := k.Kind
		if k.Group == linkerd.GatewayGroup {
			kind = "gateway " + kind
		}
		c := classes[kind]
		paths := fields.File(t, "testdata/fields/"+k.Kind+"."+k.Group+".txt")
		c.table.Check(t, paths)
		for _, path := range paths {
			t.Run(kind+"/"+path, func(t *testing.T) {
				switch class := c.table.Class(path); {
				case class == fields.Enforced:
					if !slices.ContainsFunc(c.samples, func(spec string) bool { return isRead(t, kind, spec, path) }) {
						t.Error("it has no effect, or no sample")
					}
				case kind == "Server":
					w := newPodScenario(t, nil, linkerd.Config{})
					w.apply(object(kind, "srv", "externalWorkloadSelector: "+selector+", port: 8080"))
					w.expect("U", "")
				default:
					testRouteField(t, kind, path, class)
				}
			})
		}
	}
}

// isRead reports whether another value of a field, or for a reference its absence, changes the parsed object.
func isRead(t *testing.T, kind, spec, path string) bool {
	parser := parse.Parser{DefaultNamespace: "emoji"}
	data, err := yaml.YAMLToJSON([]byte(object(kind, "a", spec)))
	before := parser.ParseJSON(data, "")
	var tree any
	if err != nil || json.Unmarshal(data, &tree) != nil || len(before.Errors) > 0 {
		t.Fatalf("%s: %v, %v", spec, err, before.Errors)
	}
	found := fields.Change(tree, "spec."+path)
	if path == "parentRefs.port" || path == "parentRefs.sectionName" {
		return found && len(before.Spec.(*linkerd.Route).Parents) == 1
	}
	data, _ = json.Marshal(tree)
	return found && !reflect.DeepEqual(parser.ParseJSON(data, ""), before)
}

// testRouteField sets a field in a route that otherwise admits everyone.
func testRouteField(t *testing.T, kind, path string, class fields.Class) {
	names := strings.Split(path, ".")
	rule := ""
	top := ""
	switch {
	case names[0] != "rules":
		top = names[0] + ": All, "
	case names[1] != "filters":
		rule = nested(names[1:])
	case names[2] == "requestHeaderModifier":
		edit := map[string]string{"set": "set: [{name: a, value: b}]", "remove": "remove: [a]"}[names[3]]
		rule = "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {" + edit + "}}]"
	case names[2] == "requestRedirect":
		rule = "filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]"
	default:
		rule = fmt.Sprintf("filters: [{type: %s, %s}]", strings.ToUpper(names[2][:1])+names[2][1:], nested(names[2:]))
	}
	protocol := "HTTP/1"
	if strings.HasSuffix(kind, "GRPCRoute") {
		protocol = "gRPC"
	}
	w := newPodScenario(t, nil, linkerd.Config{}).sending("POST /a/b")
	w.apply(server("srv", "accessPolicy: all-unauthenticated, proxyProtocol: "+protocol))
	o := w.put(object(kind, "r", top+"parentRefs: ["+toSrv+"], rules: [{"+rule+"}]"))
	e := w.effective(w.set())
	caller := clients["U"][0]
	for as, want := range map[policy.Capability]bool{
		policy.HTTP: class == fields.Irrelevant, policy.Ztunnel: class == fields.Irrelevant,
		policy.Linkerd: len(o.Errors) == 0,
	} {
		if got := e.Decide(w.query(caller, as)).Outcome == policy.Allowed; got != want {
			t.Errorf("allowed on %s: %t; errors are %v", as, got, o.Errors)
		}
	}
	if class == fields.Unsupported && len(o.Errors)+len(o.Warnings) == 0 {
		t.Error("its author is not told")
	}
}

func nested(names []string) string {
	return strings.Join(names, ": {") + ": a" + strings.Repeat("}", len(names)-1)
}

func TestEveryAnnotationIsClassified(t *testing.T) {
	values := map[string]string{
		"config.linkerd.io/default-inbound-policy": "deny", "config.linkerd.io/opaque-ports": "8080",
		"config.linkerd.io/proxy-require-identity-inbound-ports": "http",
	}
	// The others are for a Service's outbound routes.
	table := classify(strings.Join(slices.Collect(maps.Keys(values)), " "), `retry.linkerd.io/grpc retry.linkerd.io/http
		retry.linkerd.io/limit retry.linkerd.io/timeout timeout.linkerd.io/idle timeout.linkerd.io/request
		timeout.linkerd.io/response`, "")
	table.Check(t, fields.File(t, "testdata/fields/annotations.txt"))
	for key, value := range values {
		onPod := newPodScenario(t, nil, linkerd.Config{})
		onNamespace := newPodScenario(t, nil, linkerd.Config{})
		onPod.annotate(strings.TrimPrefix(key, "config.linkerd.io/"), value)
		onNamespace.apply(namespace("emoji", key+": "+value))
		if want := onPod.set().Ports; len(want) == 0 || !reflect.DeepEqual(onNamespace.set().Ports, want) {
			t.Errorf("%s gives %v on a pod, and %v on its Namespace", key, want, onNamespace.set().Ports)
		}
	}
}
