package sds

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
)

// openTable opens a consumer table in a directory, and closes it at the end of the test.
func openTable(t *testing.T, dir string) *consumers.Table {
	t.Helper()
	table, err := consumers.Open(consumers.Config{File: filepath.Join(dir, "consumers")})
	must(t, err)
	t.Cleanup(func() { table.Close() })
	return table
}

func withTable(box *viewBox, table *consumers.Table) Config {
	return Config{Attest: box.attest, Consumers: table}
}

// waitState waits until the table's state satisfies is.
func waitState(t *testing.T, table *consumers.Table, what string, newest uint64, is func(consumers.State) bool) consumers.State {
	t.Helper()
	for end := time.Now().Add(wait.Limit); ; time.Sleep(time.Millisecond) {
		s := table.State(newest)
		if is(s) {
			return s
		}
		if time.Now().After(end) {
			t.Fatalf("never came to be: %s; it is %+v", what, s)
		}
	}
}

// waitStream waits until some stream satisfies is. The consumer table is updated slightly later.
func waitStream(a *agent, what string, is func(StreamStatus) bool) {
	a.t.Helper()
	for end := time.Now().Add(wait.Limit); !slices.ContainsFunc(a.server.Streams.Status(), is); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			a.t.Fatalf("never came to be: %s", what)
		}
	}
}

// sent returns the last version of a resource sent on each stream, sorted.
func (a *agent) sent(name string) (all []string) {
	for _, st := range a.server.Streams.Status() {
		for _, r := range st.Resources {
			if r.Name == name {
				all = append(all, r.Sent.Version)
			}
		}
	}
	slices.Sort(all)
	return all
}

// TestD1WhatAConsumerHas checks that a process is recorded before it receives its SVID, and that its generation is the
// lowest one acknowledged across the validation contexts on all its streams. Without a context, the generation is
// unknown. A NACK is reported with the proxy's error message.
func TestD1WhatAConsumerHas(t *testing.T) {
	ca := newCA(t, "cluster.local")
	web := ca.identity("/ns/foo/sa/web")
	bundle := ca.bundle()
	g := bundle.Generation()
	box := newBox(&View{Identities: []*trust.Identity{web}, Bundles: []*trust.Bundle{bundle}, Naming: map[string][]trust.ID{"foo/web": {web.ID}}})
	table := openTable(t, t.TempDir())
	a := start(t, withTable(box, table))
	want(t, "consumers", table.State(g).Consumers, 0)

	svid := a.sotw("default")
	svid.next()
	s := table.State(g)
	want(t, "consumers", s.Consumers, 1)
	want(t, "generation", s.Generation, 0)
	want(t, "held", len(s.Held), 1)
	if !slices.Equal(s.Held[0].Issuer, ca.issuer.SubjectKeyId) || !s.Until.Equal(web.NotAfter()) {
		t.Errorf("it holds %x until %s", s.Held[0].Issuer, s.Until)
	}
	if !strings.Contains(s.Details[0].Why, "no validation context") {
		t.Errorf("it is behind since %q", s.Details[0].Why)
	}

	roots := a.sotw("ROOTCA")
	service := a.sotw("service:foo/web")
	roots.next()
	roots.ack()
	service.next()
	waitState(t, table, "one of two contexts is no acknowledgement", g, func(s consumers.State) bool {
		return s.Consumers == 1 && s.Generation == 0 && strings.Contains(s.Details[0].Why, "has not acknowledged")
	})
	service.nackWith("Failed to load trusted CA certificates")
	s = waitState(t, table, "a rejection in its own words", g, func(s consumers.State) bool { return strings.Contains(s.Details[0].Why, "Failed to load trusted CA") })
	if !strings.Contains(s.Details[0].Name, "proxy-1") || !strings.Contains(s.Details[0].Name, "pid ") {
		t.Errorf("it is called %q", s.Details[0].Name)
	}
	next := ca.bundle(newCA(t, "cluster.local").root)
	box.set(View{Identities: []*trust.Identity{web}, Bundles: []*trust.Bundle{next}, Naming: map[string][]trust.ID{"foo/web": {web.ID}}})
	for _, c := range []*sotw{roots, service} {
		c.next()
		c.ack()
	}
	waitState(t, table, "all have it", next.Generation(), func(s consumers.State) bool {
		return s.Generation == next.Generation() && len(lagging(s, next.Generation())) == 0
	})

	// A new generation with the same roots counts as already acknowledged.
	again := next.WithGeneration(next.Generation() + 5)
	box.set(View{Identities: []*trust.Identity{web}, Bundles: []*trust.Bundle{again}, Naming: map[string][]trust.ID{"foo/web": {web.ID}}})
	waitState(t, table, "nothing was sent, all have it", again.Generation(), func(s consumers.State) bool { return s.Generation == again.Generation() })

	// For a Workload API client, delivery counts as acknowledgment, and the record outlives the connection.
	client := a.workload()
	w := newWatcher()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- client.WatchX509Context(ctx, w) }()
	<-w.updates
	cancel()
	<-ended
	client.Close()
	want(t, "one process, one consumer", table.State(1).Consumers, 1)
	must(t, a.stop())
	s = table.State(again.Generation() + 1)
	if s.Consumers != 1 || s.Generation != again.Generation() || !strings.Contains(s.Details[0].Why, "not connected") {
		t.Errorf("after its end it is %+v", s)
	}
}

// TestD1ReplacedOnceAcknowledged checks that an SVID counts as held until every stream that received it has
// acknowledged its successor.
func TestD1ReplacedOnceAcknowledged(t *testing.T) {
	ca := newCA(t, "cluster.local")
	old := ca.identity("/ns/foo/sa/web")
	next := newCA(t, "cluster.local").identity("/ns/foo/sa/web")
	bundle := ca.bundle(next.Bundle.Roots()...)
	box := newBox(&View{Identities: []*trust.Identity{old}, Bundles: []*trust.Bundle{bundle}})
	table := openTable(t, t.TempDir())
	a := start(t, withTable(box, table))
	one := a.sotw("default")
	two := a.sotw(old.ID.String())
	for _, c := range []*sotw{one, two} {
		c.next()
		c.ack()
	}
	held := func() int { return len(table.State(1).Held) }
	want(t, "issuers", held(), 1)
	box.set(View{Identities: []*trust.Identity{next}, Bundles: []*trust.Bundle{bundle}})
	one.next()
	two.next()
	want(t, "issuers that may be presented", held(), 2)
	one.ack()
	waitStream(a, "the first has acknowledged", func(st StreamStatus) bool {
		return st.Resources[0].Name == NameDefault && st.Resources[0].Acked == st.Resources[0].Sent
	})
	want(t, "issuers while one stream has not acknowledged", held(), 2)
	two.nackWith("no")
	waitStream(a, "the second has rejected", func(st StreamStatus) bool { return st.LastNACK != nil })
	want(t, "issuers after a rejection", held(), 2)
	two.ack() // ignored: this response was already rejected
	again := a.sotw(old.ID.String())
	again.next()
	again.ack()
	waitState(t, table, "the stream that rejected has it still", 1, func(s consumers.State) bool { return len(s.Held) == 2 })
	must(t, two.stream.CloseSend())
	a.waitForAll("one stream less", 2, anyState)
	final := a.sotw(old.ID.String())
	final.next()
	final.ack()
	waitState(t, table, "all have the successor", 1, func(s consumers.State) bool { return len(s.Held) == 1 })
}

// An SVID that neither the table nor a server records is not delivered. Consumers keep theirs, and still get roots.
// Once the disk recovers, all get their SVIDs without asking again.
func TestD1AFullDisk(t *testing.T) {
	ca := newCA(t, "cluster.local")
	old := ca.identity("/ns/foo/sa/web")
	next := ca.identity("/ns/foo/sa/web")
	box := newBox(&View{Identities: []*trust.Identity{old}, Bundles: []*trust.Bundle{ca.bundle()}})
	dir := t.TempDir()
	table := openTable(t, dir)
	a := start(t, withTable(box, table))
	c := a.sotw("default")
	roots := a.sotw("ROOTCA")
	wantIdentity(t, c.next()["default"], old)
	c.ack()
	roots.next()
	roots.ack()
	client := a.workload()
	w := newWatcher()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- client.WatchX509Context(ctx, w) }()
	defer func() { cancel(); <-ended }()
	<-w.updates

	first := a.sent(NameDefault)
	broken := durable.Inject(dir, func(s durable.Step, do func(int) error) error {
		if s.Kind == durable.Sync {
			return durabletest.ErrInjected
		}
		return do(-1)
	})
	bundle := ca.bundle(newCA(t, "cluster.local").root)
	box.set(View{Identities: []*trust.Identity{next}, Bundles: []*trust.Bundle{bundle}})
	want(t, "roots", trustedCA(roots.next()["ROOTCA"]), string(bundle.PEM()))
	roots.ack()
	newcomer := a.sotw("default")
	// The metric counts attempts, so the other two streams could bring it to three on their own.
	waitStream(a, "the newcomer has asked", func(StreamStatus) bool { return len(a.sent(NameDefault)) == 2 })
	for end := time.Now().Add(wait.Limit); a.metric("svids_kept_back_total", "disk") < 3; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("nobody was kept back")
		}
	}
	if got := a.sent(NameDefault); !slices.Equal(got, []string{"", first[0]}) {
		t.Errorf("with a broken disk two streams were sent %q; the first had %q before", got, first)
	}
	select {
	case <-w.updates:
		t.Error("a workload was given an SVID that the table does not have")
	default:
	}
	broken()
	wantIdentity(t, c.next()["default"], next)
	wantIdentity(t, newcomer.next()["default"], next)
	x := <-w.updates
	want(t, "the workload's serial", x.DefaultSVID().Certificates[0].SerialNumber.String(), next.Leaf().SerialNumber.String())
}

// If the roots and the SVID change together, a proxy with only the old root keeps its working SVID until it has
// acknowledged the new root. It gets the new SVID regardless once the old one stops working.
func TestD5RootsBeforeTheLeafThatNeedsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t, "cluster.local")
		other := newCA(t, "cluster.local")
		old := ca.identity("/ns/foo/sa/web")
		next := other.identity("/ns/foo/sa/web")
		box := newBox(&View{Identities: []*trust.Identity{old}, Bundles: []*trust.Bundle{ca.bundle()}})
		a := startInBubble(t, Config{Attest: box.attest})
		open := func(name string) *sotw {
			stream, err := secretv3.NewSecretDiscoveryServiceClient(a.conn).StreamSecrets(t.Context())
			must(t, err)
			c := &sotw{t: t, stream: stream, names: []string{name}}
			c.send(&discoveryv3.DiscoveryRequest{TypeUrl: typeURL, ResourceNames: c.names, Node: &corev3.Node{Id: "proxy-1"}})
			c.next()
			c.ack()
			return c
		}
		leaf := open("default")
		roots := open("ROOTCA")
		sent := func() string {
			synctest.Wait()
			return a.sent(NameDefault)[0]
		}
		first := sent()
		both := ca.bundle(other.root)
		box.set(View{Identities: []*trust.Identity{next}, Bundles: []*trust.Bundle{both}})
		time.Sleep(time.Second)
		want(t, "the SVID before the roots are acknowledged", sent(), first)
		roots.next()
		roots.ack()
		wantIdentity(t, leaf.next()["default"], next)
		leaf.ack()

		// The change is reversed, and the proxy rejects the roots. It keeps its working SVID, and that is reported.
		only := other.bundle()
		box.set(View{Identities: []*trust.Identity{next}, Bundles: []*trust.Bundle{only}})
		roots.next()
		roots.ack()
		synctest.Wait()
		second := sent()
		box.set(View{Identities: []*trust.Identity{old}, Bundles: []*trust.Bundle{both}})
		roots.next()
		roots.nackWith("no room")
		time.Sleep(20 * time.Minute)
		want(t, "the SVID while the roots are rejected", sent(), second)
		if n := strings.Count(a.log.String(), "proxy has not acknowledged the new roots"); n != 1 {
			t.Errorf("it is said %d times", n)
		}
		// Close to its expiry, it is replaced by one that peers accept.
		time.Sleep(35 * time.Minute)
		wantIdentity(t, leaf.next()["default"], old)
		leaf.ack()

		// The root of its SVID leaves the bundle, so there is no reason to wait.
		fresh := other.identity("/ns/foo/sa/web")
		box.set(View{Identities: []*trust.Identity{fresh}, Bundles: []*trust.Bundle{other.bundle()}})
		wantIdentity(t, leaf.next()["default"], fresh)
	})
}

// lagging returns the consumers that have not acknowledged a generation.
func lagging(s consumers.State, newest uint64) []consumers.Detail {
	return slices.DeleteFunc(slices.Clone(s.Details), func(d consumers.Detail) bool { return d.Generation >= newest })
}
