package policyserver

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/test/wait"
)

func nothing() {}

// TestRevisions checks that ResourceVersions keeps the highest resource version per cluster and kind, except that a
// relist can lower it. An invalid version is ignored in a watch event, and clears the entry in a relist.
func TestRevisions(t *testing.T) {
	var b ResourceVersions
	failing := []string{"K"}
	b.AddCluster("west", func() []string { return nil })
	b.AddCluster("east", func() []string { return failing })
	wants := func(want ...meshsync.ResourceVersion) {
		t.Helper()
		looked := false
		if got := b.At(func() { looked = true }); !slices.Equal(got, want) || !looked {
			t.Errorf("got %v, want %v, looked %t", got, want, looked)
		}
	}
	wants()
	east := advancer(&b, "east")
	west := advancer(&b, "west")
	told := false
	east("K", "100", true, func() { told = true })
	if !told {
		t.Error("nothing is told")
	}
	west("L", "7", false, nothing)
	wants(meshsync.ResourceVersion{Cluster: "east", Kind: "K", Revision: 100, Failing: true}, meshsync.ResourceVersion{Cluster: "west", Kind: "L", Revision: 7})
	failing = nil
	east("K", "99", false, nothing)
	east("K", "", false, nothing)
	east("K", "x", false, nothing)
	wants(meshsync.ResourceVersion{Cluster: "east", Kind: "K", Revision: 100}, meshsync.ResourceVersion{Cluster: "west", Kind: "L", Revision: 7})
	first := b.At(nothing)
	second := b.At(nothing)
	if &first[0] != &second[0] {
		t.Error("those who are told the same do not share it")
	}
	east("K", "18446744073709551615", false, nothing)
	east("K", "50", true, nothing) // the API server was restored from a backup
	wants(meshsync.ResourceVersion{Cluster: "east", Kind: "K", Revision: 50}, meshsync.ResourceVersion{Cluster: "west", Kind: "L", Revision: 7})
	for _, none := range []string{"", "x", "-1", "0", "18446744073709551616"} {
		east("K", "50", true, nothing)
		east("K", none, true, nothing)
		wants(meshsync.ResourceVersion{Cluster: "west", Kind: "L", Revision: 7})
	}
}

// TestNobodySeesHalf checks that a concurrent reader sees a change and its resource version atomically.
func TestNobodySeesHalf(t *testing.T) {
	var b ResourceVersions
	b.AddCluster("east", func() []string { return nil })
	tell := advancer(&b, "east")
	n := uint64(0)
	const most = 1000
	go func() {
		for i := range most {
			tell("K", fmt.Sprint(i+1), false, func() { n++ })
		}
	}()
	for end := time.Now().Add(wait.Limit); ; {
		saw := uint64(0)
		all := b.At(func() { saw = n })
		if (len(all) == 1 && all[0].Revision != saw) || (len(all) == 0 && saw != 0) {
			t.Fatalf("%d were told, up to %v", saw, all)
		}
		if saw == most {
			return
		}
		if time.Now().After(end) {
			t.Fatal("not all is told")
		}
	}
}

// With more clusters than agents can compare, no resource versions are sent.
func TestMostClusters(t *testing.T) {
	var b ResourceVersions
	for i := range 200 {
		name := fmt.Sprint("c", i)
		b.AddCluster(name, func() []string { return nil })
		for k := range meshsync.PolicyKinds {
			b.Advance(name, fmt.Sprint("k", k), "1", true, nothing)
		}
		b.Advance(name, "Server.policy.linkerd.io", "1", true, nothing)
	}
	if slices.ContainsFunc(b.At(nothing), func(r meshsync.ResourceVersion) bool { return r.Kind[0] != 'k' }) {
		t.Error("Linkerd's kinds displace Istio's")
	}
	if n := len(b.At(nothing)); n != meshsync.MaxResourceVersions {
		t.Errorf("of %d kinds and clusters it is said how far they were read", n)
	}
}

func advancer(b *ResourceVersions, cluster string) func(kind, version string, listed bool, apply func()) {
	return func(kind, version string, listed bool, apply func()) {
		b.Advance(cluster, kind, version, listed, apply)
	}
}
