package lint

import (
	"fmt"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

func linkerdDoc(kind, name, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: policy.linkerd.io/v1alpha1, kind: %s, metadata: {name: %s, namespace: shop}, "+
		"spec: {%s}}\n", kind, name, spec)
}

func linkerdPolicy(server, authentication string) string {
	return linkerdDoc("AuthorizationPolicy", "a", "targetRef: {group: policy.linkerd.io, kind: Server, name: "+server+
		"}, requiredAuthenticationRefs: [{group: policy.linkerd.io, kind: MeshTLSAuthentication, name: "+authentication+"}]")
}

var (
	webServer = linkerdDoc("Server", "web", "podSelector: {matchLabels: {app: web}}, port: 80")
	anyClient = linkerdDoc("MeshTLSAuthentication", "any", `identities: ["*"]`)
)

func TestLinkerdObjects(t *testing.T) {
	denyNamespace := authz("d", "web", `action: DENY, rules: [{from: [{source: {namespaces: [x]}}]}]`)
	for text, want := range map[string][]string{
		webServer + anyClient + linkerdPolicy("web", "any"):                                       nil,
		webServer + anyClient:                                                                     nil,
		webServer + anyClient + linkerdPolicy("web", "any") + denyNamespace:                       nil,
		webServer + linkerdPolicy("web", "none"):                                                  {"unresolved a spec.requiredAuthenticationRefs[0]"},
		anyClient + linkerdPolicy("none", "any"):                                                  {"unresolved a spec.targetRef"},
		webServer + linkerdDoc("Server", "z", "podSelector: {matchLabels: {app: web}}, port: 80"): {"ignored z spec.port"},
		linkerdDoc("Server", "z", "podSelector: {matchLabels: {app: none}}, port: 80"):            {"unattached z "},
		linkerdDoc("Server", "z", "podSelector: {}, port: 80, accessPolicy: all-unauthenticated") + denyNamespace: {
			"plaintext-evades d spec.rules[0].from[0].source.namespaces"},
	} {
		var got []string
		for _, f := range run(t, text, policy.Mesh{}, workloadsHere(), true) {
			got = append(got, f.ID+" "+f.Ref.Name+" "+f.Field)
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q for\n%s", got, want, text)
		}
	}
}
