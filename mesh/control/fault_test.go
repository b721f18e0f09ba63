package control

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/mesh/registry"
)

func TestAFaultInDerivationDoesNotEndTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		time.Sleep(time.Minute)
		name := registry.Name{Namespace: "shop", Name: "bug"}
		broken := &registry.Object{Key: registry.Key{Cluster: registry.Files, Kind: registry.Services, Name: name}}
		m.registry.Put(broken) // a Service without a value, which no source supplies
		time.Sleep(time.Minute)
		cart := registry.Name{Namespace: "shop", Name: "cart"}
		m.registry.Drop(registry.Key{Cluster: registry.Files, Kind: registry.Services, Name: cart})
		time.Sleep(10 * faultPause)
		got := new(health.State).Add(m.Status.Problems()...).Kubernetes.Mesh // the finding mesh.failing
		if !strings.Contains(got, "cannot update the destinations") || !m.table().Has("shop/cart") {
			t.Errorf("during the fault, the failures are %q, or the last destination is gone", got)
		}
		m.registry.Drop(broken.Key)
		time.Sleep(2 * faultPause)
		if s := new(health.State).Add(m.Status.Problems()...); len(s.Retrying) > 0 || s.Kubernetes.Mesh != "" || m.table().Has("shop/cart") {
			t.Errorf("after the fault, the failures are %q and %q, or a change was lost", s.Retrying, s.Kubernetes.Mesh)
		}
	})
}
