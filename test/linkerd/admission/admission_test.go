package admission

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const gatewayGroup = "gateway.networking.k8s.io"

var apiVersions = map[string]string{"Server": "v1beta3", "HTTPRoute": "v1beta3", "ServerAuthorization": "v1beta1"}

// linkerd returns an object of policy.linkerd.io in the default namespace.
func linkerd(t *testing.T, kind, name, spec string) object {
	version := apiVersions[kind]
	if version == "" {
		version = "v1alpha1"
	}
	return parse(t, fmt.Sprintf("{apiVersion: policy.linkerd.io/%s, kind: %s, "+
		"metadata: {namespace: default, name: %s}, spec: {%s}}", version, kind, name, spec))
}

func gatewayRoute(t *testing.T, name, spec string) object {
	o := linkerd(t, "HTTPRoute", name, spec)
	o.SetAPIVersion(gatewayGroup + "/v1")
	return o
}

func ref(kind, name string) string {
	return fmt.Sprintf("{group: policy.linkerd.io, kind: %s, name: %s}", kind, name)
}

func authorization(t *testing.T, name, target string, required ...string) object {
	return linkerd(t, "AuthorizationPolicy", name,
		"targetRef: "+target+", requiredAuthenticationRefs: ["+strings.Join(required, ", ")+"]")
}

// admissionCase is an object, and a part of the error that rejects it, or "".
type admissionCase struct {
	name   string
	object object
	want   string
}

func admissionCases(t *testing.T) []admissionCase {
	target := func(target string) object { return authorization(t, "x", target) }
	requires := func(refs ...string) object { return authorization(t, "x", ref("Server", "srv"), refs...) }
	mesh := func(spec string) object { return linkerd(t, "MeshTLSAuthentication", "x", spec) }
	identity := func(id string) object { return mesh("identities: ['" + id + "']") }
	networks := func(list string) object { return linkerd(t, "NetworkAuthentication", "x", "networks: ["+list+"]") }
	tls := ref("MeshTLSAuthentication", "a")
	network := ref("NetworkAuthentication", "a")
	const account = "{kind: ServiceAccount, name: a}"
	const relative = "rules: [{matches: [{path: {type: Exact, value: metrics}}]}]"
	return []admissionCase{
		{"other namespace", target("{kind: Namespace, name: other}"), "spec.targetRef.name"},
		{"own namespace", target("{kind: Namespace, name: default}"), ""},
		{"Deployment", target("{group: apps, kind: Deployment, name: a}"), "spec.targetRef.kind"},
		{"Service", target("{kind: Service, name: a}"), "spec.targetRef.kind"},
		{"ServiceAccount", target(account), "spec.targetRef.kind"},
		{"TLSRoute", target("{group: " + gatewayGroup + ", kind: TLSRoute, name: a}"), "spec.targetRef.kind"},
		{"HTTPRoute", target(ref("HTTPRoute", "a")), ""},
		{"gateway HTTPRoute", target("{group: " + gatewayGroup + ", kind: HTTPRoute, name: a}"), ""},
		{"GRPCRoute", target("{group: " + gatewayGroup + ", kind: GRPCRoute, name: a}"), ""},
		{"empty refs", requires(), ""},
		{"missing refs", linkerd(t, "AuthorizationPolicy", "x", "targetRef: "+ref("Server", "a")),
			"spec.requiredAuthenticationRefs: Required"},
		{"two MeshTLS", requires(tls, tls), ""},
		{"two accounts", requires(account, account), ""},
		{"MeshTLS and account", requires(tls, account), ""},
		{"two networks", requires(network, network), ""},
		{"unknown kind", requires(ref("Password", "a")), "spec.requiredAuthenticationRefs[0].kind"},
		{"identities and refs", mesh("identities: ['*'], identityRefs: [" + account + "]"), "either identities or"},
		{"neither", mesh(""), "either identities or"},
		{"namespaced Namespace", mesh("identityRefs: [{kind: Namespace, name: a, namespace: b}]"),
			"spec.identityRefs[0].namespace"},
		{"Pod", mesh("identityRefs: [{kind: Pod, name: a}]"), "spec.identityRefs[0].kind"},
		{"trailing dot", identity("system.local."), "spec.identities[0]"},
		{"trailing wildcard", identity("system.local.*"), "spec.identities[0]"},
		{"trust domain", identity("spiffe://td"), ""},
		{"trailing slash", identity("spiffe://td/"), "spec.identities[0]"},
		{"no trust domain", identity("spiffe:///a"), "spec.identities[0]"},
		{"port", identity("spiffe://td:80/a"), "spec.identities[0]"},
		{"query", identity("spiffe://td/a?b"), "spec.identities[0]"},
		{"no networks", networks(""), "spec.networks"},
		{"except all", networks("{cidr: 10.0.0.0/8, except: [10.0.0.0/8]}"), "spec.networks[0].except[0]"},
		{"except outside", networks("{cidr: 10.0.0.0/8, except: [11.0.0.0/16]}"), "spec.networks[0].except[0]"},
		{"mistyped except", networks("{cidr: 10.0.0.0/8, expect: [10.1.0.0/16]}"), "spec.networks[0].expect"},
		{"bare IP", networks("{cidr: 10.1.2.3}"), ""},
		{"accessPolicy", linkerd(t, "Server", "x", "podSelector: {}, port: 80, accessPolicy: foo"), "spec.accessPolicy"},
		{"ServerAuthorization", linkerd(t, "ServerAuthorization", "x",
			"server: {name: a}, client: {unauthenticated: true, meshTLS: {identities: ['*']}}"), "spec.client.meshTLS"},
		{"route of a Server", gatewayRoute(t, "x", "parentRefs: ["+ref("Server", "a")+"], "+relative), "spec.rules[0]"},
		{"route of a Gateway", gatewayRoute(t, "x", "parentRefs: [{name: a}], "+relative), ""},
		{"route without parents", gatewayRoute(t, "x", relative), ""},
	}
}

// testAdmission registers the chart's webhook for the duration of the test.
func (c *cluster) testAdmission(t *testing.T) {
	config := c.chart["ValidatingWebhookConfiguration chancery-policy"]
	hook := config.Object["webhooks"].([]any)[0].(map[string]any)
	// Services do not route here.
	url := "https://" + strings.Replace(c.hookAddr, "127.0.0.1", "localhost", 1) + "/validate"
	hook["clientConfig"] = map[string]any{"url": url}
	hook["failurePolicy"] = "Fail"
	defer c.delete(t, c.create(t, config))
	try := func(o object) error {
		_, err := c.resource(o).Create(t.Context(), o, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err
	}
	cases := admissionCases(t)
	eventually(t, "the webhook answers", func() error {
		if err := try(cases[0].object); err == nil || !strings.Contains(err.Error(), "denied the request") {
			return errors.Join(errors.New("not denied"), err)
		}
		return nil
	})
	for _, x := range cases {
		t.Run(x.name, func(t *testing.T) {
			err := try(x.object)
			if (err == nil) != (x.want == "") || (err != nil && !strings.Contains(err.Error(), x.want)) {
				t.Fatalf("got %v, want %q", err, x.want)
			}
			if err != nil && !strings.Contains(err.Error(), refOf(x.object)) && !strings.Contains(err.Error(), `"x"`) {
				t.Errorf("%v does not name the object", err)
			}
		})
	}
}
