package control

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

func TestStatusNamesKindsThatAreNotEnforced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		for _, c := range [][2]string{
			{"{apiVersion: networking.istio.io/v1, kind: DestinationRules, metadata: {name: a}}", "resembles"},
			{"{type: MeshExternalService, name: a}", "MeshExternalService a is not enforced"},
			{"{apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: a}}", "policy.files"},
			{"{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}", ""},
		} {
			m.write(cartService + c[0])
			resp, err := m.Status.GetMeshStatus(t.Context(), nil)
			got := slices.DeleteFunc(resp.GetWarnings(), func(w string) bool { return !strings.Contains(w, m.file) })
			if err != nil || len(got) != min(len(c[1]), 1) || !strings.Contains(strings.Join(got, ""), c[1]) {
				t.Errorf("%s: got %q, %v; want %q", c[0], got, err, c[1])
			}
		}
	})
}
