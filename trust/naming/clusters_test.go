package naming

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
)

func wantIn(t *testing.T, e *Engine, cluster, service, accounts string) {
	t.Helper()
	ids, standing := e.LookupIn(cluster, service)
	var got []string
	for _, id := range ids {
		_, account, _ := id.Workload()
		got = append(got, account)
	}
	if standing == trust.NamingUnread {
		got = []string{"unread"}
	}
	if strings.Join(got, " ") != accounts {
		t.Errorf("%s in %s: %q; want %q", service, cluster, got, accounts)
	}
}

func threeClusters(t *testing.T) []ClusterConfig {
	td := domain(t, "td")
	return []ClusterConfig{{"east", td}, {"west", td}, {"north", td}}
}

func TestInvariant13NoClusterNamesAnothersServer(t *testing.T) {
	var changed []string
	e, east := open(t, func(c *Config) {
		c.Clusters = threeClusters(t)
		c.Changed = func(services []string) { changed = services }
		c.Rules = []RuleConfig{{Service: "bank/db", IDs: []trust.ID{id(t, "spiffe://td/ns/bank/sa/rule")}}}
	})
	west := e.Cluster("west")
	west.Put(&Service{Namespace: "bank", Name: "db", Accounts: "db"})
	for i := range 2 * maxCounted / MaxNamed { // east fills the service with identities
		east.Put(&Entry{Namespace: "bank", Name: fmt.Sprint(i), Hosts: []string{"db.bank.svc"},
			IDs: numbered("spiffe://td/ns/bank/sa/a%d-%d", MaxNamed, i)})
	}
	west.Put(&Service{Namespace: "bank", Name: "db", Accounts: "db,next"})
	wantIn(t, e, "west", "bank/db", "db next rule")

	west.Put(&Service{Namespace: "shop", Name: "web", Accounts: "web"})
	wantIn(t, e, "east", "shop/web", "web") // a service that only another cluster has
	const web = "spiffe://td/ns/shop/sa/web"
	if !e.InheritsIn("east", "shop/web", web) || e.InheritsIn("west", "shop/web", web) {
		t.Error("only east inherits the identities")
	}
	east.Put(&Service{Namespace: "shop", Name: "web", Accounts: "other"})
	wantIn(t, e, "east", "shop/web", "other")
	if !e.InheritsIn("east", "shop/web", web) {
		t.Error("an identity from the earlier lookup counts as east's own")
	}
	wantIn(t, e, "west", "shop/web", "web")
	wantIn(t, e, "north", "shop/web", "other web")
	if all := strings.Join(e.Conflicts(), "\n"); !strings.Contains(all, "shop/web in cluster west reject spiffe://td/ns/shop/sa/other") {
		t.Errorf("conflicts:\n%s", all)
	}

	changed = nil
	if east.Put(&Service{Namespace: "shop", Name: "web", Accounts: "web"}); len(changed) != 1 {
		t.Errorf("east's list has changed, and the report is %q", changed)
	}
	wantIn(t, e, "east", "shop/web", "other web") // the grace period applies where the identity was
	wantIn(t, e, "west", "shop/web", "web")
	e.expire(time.Now().Add(Grace))
	wantIn(t, e, "east", "shop/web", "web")
	if all := strings.Join(e.Conflicts(), "\n"); strings.Contains(all, "shop/web") {
		t.Errorf("conflicts:\n%s", all)
	}
}

func TestLostClusterDelaysOnlyItsOwnNames(t *testing.T) {
	announced := 0
	e, err := New(Config{Clusters: threeClusters(t), Shared: "north", Changed: func(services []string) {
		if len(services) == 0 {
			announced++
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	sync := func(cluster string) {
		for _, k := range Kinds {
			e.Cluster(cluster).Replace(k, []Object{&Service{Namespace: "shop", Name: cluster, Accounts: cluster}})
		}
	}
	sync("east")
	e.Proceed()
	wantIn(t, e, "east", "shop/east", "unread") // the shared cluster is part of every other
	sync("north")
	wantIn(t, e, "east", "shop/east", "east")
	wantIn(t, e, "east", "shop/north", "north")
	wantIn(t, e, "east", "shop/west", "unread") // agents keep what they have
	wantIn(t, e, "west", "shop/east", "unread")
	sync("west")
	wantIn(t, e, "east", "shop/west", "west")
	wantIn(t, e, "west", "shop/east", "east")
	if announced != 2 {
		t.Errorf("%d announcements; want one when east is served, and one when west is", announced)
	}
}
