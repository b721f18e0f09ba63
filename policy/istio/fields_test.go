package istio_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"istio.io/api/annotation"
	"istio.io/api/label"
	security "istio.io/api/security/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/ztunnel"
	"github.com/chancery-project/chancery/test/fields"
	"github.com/chancery-project/chancery/trust"
)

// conditions has, for each field of a source or an operation, a value that makes a rule match the request of decide.
var conditions = map[string]string{
	"from.source.principals": "td/ns/a/sa/b", "from.source.notPrincipals": "td/ns/a/sa/c",
	"from.source.requestPrincipals": "iss/sub", "from.source.notRequestPrincipals": "iss/other",
	"from.source.namespaces": "a", "from.source.notNamespaces": "c",
	"from.source.serviceAccounts": "a/b", "from.source.notServiceAccounts": "a/c",
	"from.source.trustDomains": "td", "from.source.notTrustDomains": "other",
	"from.source.ipBlocks": "10.0.0.1", "from.source.notIpBlocks": "10.0.0.2",
	"from.source.remoteIpBlocks": "10.0.0.1", "from.source.notRemoteIpBlocks": "10.0.0.2",
	"to.operation.hosts": "web", "to.operation.notHosts": "other",
	"to.operation.ports": "80", "to.operation.notPorts": "81",
	"to.operation.methods": "GET", "to.operation.notMethods": "PUT",
	"to.operation.paths": "/a", "to.operation.notPaths": "/b",
}

func denyBy(path, value string) string {
	p := strings.Split(path, ".")
	return fmt.Sprintf("{action: DENY, rules: [{%s: [{%s: {%s: [%q]}}]}]}", p[0], p[1], p[2], value)
}

func enforced(table fields.Table, paths ...string) fields.Table {
	for _, path := range paths {
		table[path] = fields.Enforced
	}
	return table
}

// targets adds the fields that two kinds have. Istio rejects a reference with a namespace too.
func targets(table fields.Table) fields.Table {
	table["targetRef.namespace"] = fields.Unsupported
	table["targetRefs.namespace"] = fields.Unsupported
	return enforced(table, "selector.matchLabels", "targetRef.group", "targetRef.kind", "targetRef.name",
		"targetRefs.group", "targetRefs.kind", "targetRefs.name")
}

var targetSamples = []string{
	"{selector: {matchLabels: {app: web}}}", "{targetRef: {group: '', kind: Service, name: web}}",
	"{targetRefs: [{group: '', kind: Service, name: web}]}",
}

// unsupported has a spec that sets each unsupported field, and that would otherwise allow the request of decide.
var unsupported = map[string]string{
	"targetRef.namespace":  "{targetRef: {kind: Service, name: web, namespace: shop}}",
	"targetRefs.namespace": "{targetRefs: [{kind: Service, name: web, namespace: shop}]}",
}

func manifest(t *testing.T, kind, metadata, spec string) []byte {
	t.Helper()
	data, err := yaml.YAMLToJSON(fmt.Appendf(nil,
		"{apiVersion: security.istio.io/v1, kind: %s, metadata: {name: it, namespace: shop, %s}, spec: %s}",
		kind, metadata, spec))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func parse(data []byte) policy.Object { return istio.Options{}.ParseJSON(data, "test") }

var (
	sidecar  = policy.Workload{Namespace: "shop", Labels: map[string]string{"app": "web"}}
	waypoint = policy.Workload{Namespace: "shop", Gateway: &policy.Gateway{
		Name: "waypoint", Waypoint: true, Services: []policy.TargetRef{{Kind: "Service", Name: "web"}},
	}}
)

func effective(t *testing.T, w policy.Workload, o policy.Object) *policy.Effective {
	t.Helper()
	sets := collect.Map([]policy.Workload{w}, attach.NewFixed(nil, policy.Mesh{TrustDomains: []string{"td"}}, []policy.Object{o}).Set)
	e, err := policy.NewEffective(sets[0])
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// decide returns whether each kind of enforcer allows one request.
func decide(t *testing.T, w policy.Workload, o policy.Object) (allowed []bool) {
	t.Helper()
	id, err := trust.ParseID("spiffe://td/ns/a/sa/b")
	if err != nil {
		t.Fatal(err)
	}
	address := netip.MustParseAddr("10.0.0.1")
	for _, c := range []policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel} {
		d := effective(t, w, o).Decide(policy.Query{
			Capability: c, Destination: netip.AddrPortFrom(address, 80),
			Peer: policy.Peer{ID: id, Source: address, Remote: address},
			Request: &policy.Request{
				Method: "GET", Host: "web", Path: "/a", Claims: map[string]any{"iss": "iss", "sub": "sub"},
			},
		})
		allowed = append(allowed, d.Outcome == policy.Allowed)
	}
	return allowed
}

func TestEveryFieldIsClassified(t *testing.T) {
	authorization := enforced(targets(fields.Table{}),
		"action", "provider.name", "rules.when.key", "rules.when.values", "rules.when.notValues")
	samples := slices.Concat(targetSamples, []string{
		"{action: CUSTOM, provider: {name: p}, rules: [{when: [{key: connection.sni, values: [a], notValues: [b]}]}]}",
	})
	for path, value := range conditions {
		authorization["rules."+path] = fields.Enforced
		samples = append(samples, denyBy(path, value))
	}
	request := targets(fields.Table{})
	for name := range strings.FieldsSeq(`issuer audiences jwksUri jwks fromHeaders.name fromHeaders.prefix fromParams
		fromCookies outputPayloadToHeader forwardOriginalToken outputClaimToHeaders.header outputClaimToHeaders.claim
		timeout spaceDelimitedClaims presence`) {
		request["jwtRules."+name] = fields.Enforced
	}
	for _, k := range []struct {
		message proto.Message
		table   fields.Table
		samples []string // valid specs that together set each enforced field
	}{
		{&security.AuthorizationPolicy{}, authorization, samples},
		{&security.PeerAuthentication{}, enforced(fields.Table{}, "selector.matchLabels", "mtls.mode", "portLevelMtls.mode"),
			[]string{"{selector: {matchLabels: {app: web}}, mtls: {mode: STRICT}, portLevelMtls: {'80': {mode: STRICT}}}"}},
		{&security.RequestAuthentication{}, request, slices.Concat(targetSamples, []string{
			`{jwtRules: [{issuer: a, audiences: [a], jwksUri: 'https://a/a', fromHeaders: [{name: a, prefix: a}],
			 fromParams: [a], fromCookies: [a], outputPayloadToHeader: a, forwardOriginalToken: true, timeout: 1s,
			 outputClaimToHeaders: [{header: a, claim: a}], spaceDelimitedClaims: [a], presence: REQUIRED}]}`,
			`{jwtRules: [{issuer: a, jwks: '{"keys":[{"kty":"OKP","crv":"Ed25519",
			 "x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}'}]}`,
		})},
	} {
		descriptor := k.message.ProtoReflect().Descriptor()
		kind := string(descriptor.Name())
		paths := fields.Proto(descriptor)
		k.table.Check(t, paths)
		for _, path := range paths {
			if k.table.Class(path) == fields.Enforced {
				if !isRead(t, kind, strings.Replace(path, "portLevelMtls", "portLevelMtls.80", 1), k.samples) {
					t.Errorf("%s: %s has no effect, or no sample", kind, path)
				}
				continue
			}
			w := waypoint
			if !strings.HasPrefix(path, "targetRef") {
				w = sidecar
			}
			o := parse(manifest(t, kind, "", unsupported[path]))
			if len(o.Errors) != 1 || slices.Contains(decide(t, w, o), true) {
				t.Errorf("%s: %s does not close its target; errors are %v", kind, path, o.Errors)
			}
		}
	}
}

// isRead reports whether another value of a field changes the parsed object.
func isRead(t *testing.T, kind, path string, samples []string) bool {
	return slices.ContainsFunc(samples, func(spec string) bool {
		data := manifest(t, kind, "", spec)
		before := parse(data)
		var tree any
		if err := json.Unmarshal(data, &tree); err != nil || len(before.Errors) > 0 {
			t.Fatalf("%s: %v, %v", spec, err, before.Errors)
		}
		found := fields.Change(tree, "spec."+path)
		data, _ = json.Marshal(tree)
		return found && !reflect.DeepEqual(parse(data), before)
	})
}

func TestEveryLabelAndAnnotationIsClassified(t *testing.T) {
	table := fields.Table{
		"istio.io/dry-run": fields.Enforced,
		// One server stands for all of Istio's revisions, so it enforces the policies of each.
		"istio.io/rev":                        fields.Irrelevant,
		"galley.istio.io/analyze-suppress":    fields.Irrelevant,
		"gateway.istio.io/controller-version": fields.Irrelevant,
		"operator.istio.io/component":         fields.Irrelevant,
		"operator.istio.io/managed":           fields.Irrelevant,
		"operator.istio.io/version":           fields.Irrelevant,
	}
	ours := func(resources any) bool {
		return slices.ContainsFunc(strings.Fields(strings.Trim(fmt.Sprint(resources), "[]")), func(r string) bool {
			return slices.Contains([]string{"Any", istio.KindAuthorization, istio.KindPeer, istio.KindRequest}, r)
		})
	}
	names := []string{label.IoIstioRev.Name} // istiod reads it on every kind
	for _, a := range annotation.AllResourceAnnotations() {
		if ours(a.Resources) {
			names = append(names, a.Name)
		}
	}
	for _, l := range label.AllResourceLabels() {
		if ours(l.Resources) {
			names = append(names, l.Name)
		}
	}
	table.Check(t, names)
	for _, name := range names {
		metadata := fmt.Sprintf("labels: {%s: 'true'}, annotations: {%[1]s: 'true'}", name)
		o := parse(manifest(t, istio.KindAuthorization, metadata, "{action: DENY, rules: [{}]}"))
		if dry := table.Class(name) == fields.Enforced; len(o.Errors) > 0 || slices.Contains(decide(t, sidecar, o), !dry) {
			t.Errorf("%s: a denial has the wrong effect; errors are %v", name, o.Errors)
		}
	}
}

func TestEachFieldDeniesOnEveryEnforcer(t *testing.T) {
	for path, value := range conditions {
		o := parse(manifest(t, istio.KindAuthorization, "", denyBy(path, value)))
		if got := decide(t, sidecar, o); len(o.Errors) > 0 || slices.Contains(got, true) {
			t.Errorf("%s: allowed on HTTP, TCP and ztunnel: %v; errors are %v", path, got, o.Errors)
		}
		if !strings.Contains(path, ".not") {
			continue
		}
		// The value that the request lacks, in the positive field, must not deny it.
		at := strings.LastIndex(path, ".not")
		positive := path[:at+1] + strings.ToLower(path[at+4:at+5]) + path[at+5:]
		if !decide(t, sidecar, parse(manifest(t, istio.KindAuthorization, "", denyBy(positive, value))))[0] {
			t.Errorf("%s: %s denies another request", positive, value)
		}
	}
}

func TestInvalidTargetClosesAllThatItMayMeanInItsNamespace(t *testing.T) {
	objects := map[string]policy.Object{}
	for _, spec := range []string{
		"{targetRefs: {kind: Service, name: web}}", "{targetRef: [{kind: Service, name: web}]}",
		"{targetrefs: [{kind: Service, name: web}]}", "{targetRefs: [web]}",
		"{selector: {matchLabels: {app: web}}, targetRefs: [{kind: Service, name: web}]}",
	} {
		objects[spec] = parse(manifest(t, istio.KindAuthorization, "", spec))
	}
	// The watch knows the name of an object that cannot be parsed.
	oversized := parse(make([]byte, istio.MaxObject+1))
	oversized.Ref = policy.Ref{Kind: istio.KindAuthorization, Namespace: "shop", Name: "it"}
	objects["oversized"] = oversized
	for name, o := range objects {
		if slices.Contains(decide(t, sidecar, o), true) || slices.Contains(decide(t, waypoint, o), true) {
			t.Errorf("%s: a sidecar or the waypoint stays open", name)
		}
		if slices.Contains(decide(t, policy.Workload{Namespace: "bank", Labels: sidecar.Labels}, o), false) {
			t.Errorf("%s: another namespace is closed", name)
		}
		for _, a := range ztunnel.Compile(effective(t, sidecar, o)).Authorizations {
			if a.Scope == istiosecurity.Scope_GLOBAL {
				t.Errorf("%s: ztunnel applies the denial to every namespace", name)
			}
		}
	}
}
