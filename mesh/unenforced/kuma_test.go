package unenforced

import (
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/kuma"
)

// These are the rows of "Kuma's other settings" in docs/integrations/kuma.md that the server reads.
func TestKumasRestrictionsAreReported(t *testing.T) {
	for _, c := range []struct {
		kind, spec string
		inClusters bool
	}{
		{"Mesh", `{"networking": {"outbound": {"passthrough": false}}}`, true},
		{"Mesh", `{"routing": {"zoneEgress": true}}`, true},
		{"Mesh", `{"routing": {"defaultForbidMeshExternalServiceAccess": true}}`, true},
		{"Mesh", `{"mtls": {"enabledBackend": "ca"}}`, true},
		{"Mesh", `{"constraints": {"dataplaneProxy": {"restrictions": [{"tags": {"a": "b"}}]}}}`, true},
		{"MeshPassthrough", `{"default": {"passthroughMode": "None"}}`, true},
		{"MeshExternalService", "{}", true}, {"MeshTLS", "{}", true},
		{"MeshRateLimit", "{}", true}, {"RateLimit", "{}", true},
		{"MeshIdentity", "{}", false}, {"MeshTrust", "{}", false},
		{"MeshProxyPatch", "{}", false}, {"ProxyTemplate", "{}", false},
	} {
		object := []byte(`{"spec": ` + c.spec + "}")
		d := yamldoc.Document{APIVersion: kuma.Group + "/v1alpha1", Kind: c.kind, Name: "default", JSON: object}
		if why := Why(d); !MayRestrict(d) || !strings.Contains(why, "does not implement this kind of Kuma") {
			t.Errorf("%s %s in a file: %q", c.kind, c.spec, why)
		}
		watched := slices.ContainsFunc(Kinds, func(k Kind) bool {
			return k.Group == kuma.Group && k.Kind == c.kind && k.Resource != "" && k.Gap(object) != ""
		})
		if watched != c.inClusters {
			t.Errorf("%s %s is reported in a cluster: %t", c.kind, c.spec, watched)
		}
	}
}
