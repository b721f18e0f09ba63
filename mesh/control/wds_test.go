package control

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh/wds"
)

func TestStatusCoversAmbient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		server := wds.New(wds.Config{
			Registry: m.registry, TrustDomain: func() string { return "td" }, Logger: slog.New(slog.DiscardHandler),
		})
		defer server.Close()
		m.Status.ztunnels = &Ztunnels{server: server}
		m.policies.Ready("test")
		m.write(strings.Replace(cartService, "{name: old, namespace: shop}",
			"{name: old, namespace: shop, annotations: {ambient.istio.io/redirection: enabled}},"+
				" status: {podIP: 10.1.0.1}", 1) + cartPod + `
{apiVersion: networking.istio.io/v1, kind: ServiceEntry, spec: {hosts: [api.example], addresses: [192.0.2.1]},
 metadata: {name: api, namespace: shop, labels: {istio.io/use-waypoint: egress}}}`)
		status, err := m.Status.GetMeshStatus(t.Context(), &chanceryv1.GetMeshStatusRequest{})
		const want = "ServiceEntry shop/api: connections fail: waypoint shop/egress is missing"
		if err != nil || status.MtlsEndpoints != 2 || !strings.Contains(strings.Join(status.Warnings, "\n"), want) {
			t.Errorf("got %v, %v; want both endpoints with mTLS, and %q", status, err, want)
		}
	})
}
