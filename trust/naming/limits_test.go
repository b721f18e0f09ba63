package naming

import (
	"fmt"
	"slices"
	"testing"
)

func numbered(format string, n int, args ...any) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprintf(format, append(args, i)...))
	}
	return all
}

func TestNamespaceOverItsLinksAffectsOnlyItself(t *testing.T) {
	e, c := open(t, nil)
	const entries = 5 // each has 256 hosts of 200 identities
	for i := range entries {
		c.Put(&Entry{Namespace: "acme", Name: fmt.Sprint(i), Hosts: numbered("e%d-%d.example", MaxHosts, i),
			IDs: numbered("spiffe://td/%d", MaxNamed)})
	}
	c.Put(&Service{Namespace: "bank", Name: "ledger", Accounts: "books"})
	want(t, e, "bank/ledger", "td/ns/bank/sa/books")
	const last = "acme/e4-0.example"
	want(t, e, last, "")
	reported := slices.Contains(e.Why(last).Problems, "cluster east: serviceentry acme/4: "+overLimit)
	if links := c.links.Used("acme").Count; links > maxLinks || !reported {
		t.Errorf("%d links; problems %q", links, e.Why(last).Problems)
	}
	for i := range entries - 1 {
		c.Drop(Key{KindEntry, "acme", fmt.Sprint(i)})
	}
	if ids, _ := e.Naming().Lookup(last); len(ids) != MaxNamed {
		t.Errorf("%d identities once there is room; want %d", len(ids), MaxNamed)
	}
	if _, leaving := e.Size(); leaving != maxGraces {
		t.Errorf("%d grace periods; want %d", leaving, maxGraces)
	}
	c.Drop(Key{KindService, "bank", "ledger"})
	want(t, e, "bank/ledger", "td/ns/bank/sa/books") // it still gets its grace period
}

func TestFullServiceDoesNotStarveTheRootNamespace(t *testing.T) {
	e, c := open(t, nil)
	for i := range 2 * maxCounted / MaxNamed {
		c.Put(&Entry{Namespace: "acme", Name: fmt.Sprint(i), Hosts: []string{"x.acme.svc"},
			IDs: numbered("spiffe://td/%d/%d", MaxNamed, i)})
	}
	if n := len(e.services["acme/x"].tallies); n != maxCounted {
		t.Errorf("%d identities are counted; want %d", n, maxCounted)
	}
	c.Put(&Entry{Namespace: "istio-system", Name: "all", Hosts: []string{"x.acme.svc", "ledger.bank.svc"},
		IDs: []string{"spiffe://td/gateway"}})
	want(t, e, "bank/ledger", "td/gateway")
}
