package wds

import (
	"testing"

	"github.com/chancery-project/chancery/mesh/registry"
)

func FuzzGateway(f *testing.F) {
	for _, seed := range []string{
		`{"metadata":{"name":"w","annotations":{"ambient.istio.io/waypoint-inbound-binding":"PROXY/15088"}},` +
			`"spec":{"listeners":[{"port":15008,"protocol":"HBONE","allowedRoutes":{"namespaces":{"from":"Selector"}}}]},` +
			`"status":{"addresses":[{"value":"10.0.0.1"}]}}`,
		`{"spec":{"listeners":[null,{"port":-1}]}}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		o := registry.Decode("", Gateways, data, "shop")
		if len(o.Errors) > 0 {
			return
		}
		if g := o.Value.(*gateway); g.port > 65535 || (g.binding != nil && g.binding.port > 65535) {
			t.Errorf("ztunnel would reject %+v", g)
		}
	})
}
