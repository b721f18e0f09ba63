package registry

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/kube/podwatch"
)

func TestReplicasAreCountedOnceAndNamedInOrder(t *testing.T) {
	r := New([]string{"c"})
	web := &podwatch.Template{Namespace: "shop"}
	db := &podwatch.Template{Namespace: "shop", Account: "db"}
	var all []*podwatch.Pod
	add := func(of *podwatch.Template, names ...string) {
		for _, name := range names {
			address := netip.AddrFrom4([4]byte{10, 0, 0, byte(len(all))})
			all = append(all, &podwatch.Pod{Template: of, Name: name, Addresses: []netip.Addr{address}})
		}
	}
	add(web, "e", "c", "f", "b", "g")
	add(db, "d")
	add(&podwatch.Template{Namespace: "bank"}, "y", "x")
	all = append(all, &podwatch.Pod{Template: web, Name: "a"}) // without an address
	before := r.Version()
	r.podHandler("c").Replace(all)
	var got []string
	for _, replicas := range r.AllReplicas() {
		got = append(got, fmt.Sprint(replicas.Group()))
	}
	slices.Sort(got)
	if want := []string{"{1 [shop/d]}", "{2 [bank/x bank/y]}", "{5 [shop/b shop/c shop/e]}"}; !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	if r.Version() == before {
		t.Error("new pods left the version unchanged")
	}
}
