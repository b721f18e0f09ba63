package global

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/task"
)

// groupOf returns the own cluster c0, and peers for the further ranges.
func groupOf(ranges ...string) Group {
	var all []Cluster
	for i, r := range ranges {
		all = append(all, Cluster{fmt.Sprint("c", i), []netip.Prefix{netip.MustParsePrefix(r)}, strings.Repeat("s", i)})
	}
	return NewGroup(all, func(*Source, []string) {})
}

func exportAt(addresses ...string) *Export {
	x := &Export{Accounts: []string{"a"}}
	for _, a := range addresses {
		x.Endpoints = append(x.Endpoints, Endpoint{80, netip.AddrPortFrom(netip.MustParseAddr(a), 8080)})
	}
	return x
}

// filled returns exports that take the whole quota of each namespace.
func filled(address string, namespaces ...string) Exports {
	all := Exports{}
	x := exportAt(slices.Repeat([]string{address}, NamespaceQuota/10-2)...)
	for _, namespace := range namespaces {
		for i := range 10 {
			all[fmt.Sprint(namespace, "/s", i)] = x
		}
	}
	return all
}

func TestOnlyAClustersOwnAddressesAreAccepted(t *testing.T) {
	g := groupOf("10.1.0.0/16", "10.2.0.0/16", "10.2.9.0/24")
	g[1].Update(Exports{"a/b": exportAt("10.1.0.1", "10.2.0.1", "10.2.9.1", "::ffff:10.2.0.2", "127.0.0.1")}, true)
	if got := fmt.Sprint(g[1].All()["a/b"].Endpoints); got != "[{80 10.2.0.1:8080}]" {
		t.Errorf("accepted %s", got)
	}
	ignored := g[1].Ignored()
	overlaps := g.Overlaps()
	if len(ignored) != 1 || len(overlaps) != 1 {
		t.Errorf("ignored %q, overlaps %q", ignored, overlaps)
	}
	g[1].Update(nil, true)
	if len(g[1].All())+len(g[1].Ignored())+g[1].total > 0 {
		t.Errorf("after the removal: %v, %q, %d", g[1].All(), g[1].Ignored(), g[1].total)
	}
}

func TestAFullNamespaceTakesNothingFromAnother(t *testing.T) {
	own := groupOf("10.1.0.0/16")[0]
	own.Update(filled("10.1.0.1", "greedy"), true)
	own.Update(Exports{"greedy/a": exportAt("10.1.0.1"), "modest/a": exportAt("10.1.0.2")}, false)
	if all := own.All(); all["greedy/a"] != nil || all["modest/a"] == nil || len(own.Ignored()) != 1 {
		t.Fatalf("accepted %q, ignored %q", slices.Sorted(maps.Keys(all)), own.Ignored())
	}
	own.Update(Exports{"greedy/s0": nil}, false)
	if own.All()["greedy/a"] == nil || len(own.Ignored()) > 0 {
		t.Errorf("the waiting export is still ignored: %q", own.Ignored())
	}
}

func TestAPeerCannotExceedItsQuota(t *testing.T) {
	peer := groupOf("10.1.0.0/16", "10.2.0.0/16")[1]
	if err := peer.Update(filled("10.2.0.1", strings.Fields("a b c d e f g h i j")...), true); err != nil {
		t.Fatal(err)
	}
	err := peer.Update(Exports{"k/a": exportAt()}, false)
	if err == nil || peer.total != ClusterQuota || len(peer.waiting)+len(peer.ignored) > 0 {
		t.Errorf("it takes %d, and %d exports wait: %v", peer.total, len(peer.waiting), err)
	}
}

func TestTheCurrentConfigAppliesToASavedCopy(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saved")
	before := groupOf("10.1.0.0/16", "10.2.0.0/16", "10.3.0.0/16")
	before[1].Update(Exports{"a/b": exportAt("10.2.0.1", "10.2.1.1")}, true)
	before[2].Update(Exports{"a/b": exportAt("10.3.0.1")}, true)
	file := File(path, slog.New(slog.DiscardHandler))
	stopped, stop := context.WithCancel(t.Context())
	stop()
	file.Keep(stopped, task.Loop{}, func() bool { return true }, before.Save)
	after := groupOf("10.1.0.0/16", "10.2.0.0/24")
	after.Restore(file)
	if fmt.Sprint(after[1].All()["a/b"]) != "&{[a] [{80 10.2.0.1:8080}]}" {
		t.Errorf("restored %v", after[1].All()["a/b"])
	}
}
