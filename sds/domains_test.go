package sds

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"

	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/xds"
	"github.com/chancery-project/chancery/trust"
)

// line returns a CA's bundle with migration bundles: the other domain of a migration, and former domains without roots.
func line(t *testing.T, own *testChain, migrationBundles ...*trust.Bundle) *trust.Bundle {
	t.Helper()
	b, err := own.bundle().WithMigrationBundles(migrationBundles...)
	must(t, err)
	return b
}

// former returns the empty bundle of a CA's former trust domain.
func former(t *testing.T, name string) *trust.Bundle { return newCA(t, name).emptyBundle() }

// subjects describes a validation context: its roots' subjects, per trust domain if it has any, and its SAN matchers.
func subjects(t *testing.T, s *tlsv3.Secret) string {
	t.Helper()
	c := s.GetValidationContext()
	names := func(pem []byte) string {
		certs, err := trust.ParseCertificates(pem)
		must(t, err)
		var out []string
		for _, x := range certs {
			out = append(out, strings.TrimSuffix(x.Subject.CommonName, " root"))
		}
		slices.Sort(out)
		return strings.Join(out, ",")
	}
	var parts []string
	if typed := c.GetCustomValidatorConfig().GetTypedConfig(); typed != nil {
		cfg := new(tlsv3.SPIFFECertValidatorConfig)
		must(t, typed.UnmarshalTo(cfg))
		for _, d := range cfg.GetTrustDomains() {
			parts = append(parts, d.GetName()+"="+names(d.GetTrustBundle().GetInlineBytes()))
		}
	} else {
		parts = append(parts, names(c.GetTrustedCa().GetInlineBytes()))
	}
	for _, m := range c.GetMatchTypedSubjectAltNames() {
		parts = append(parts, m.GetMatcher().GetExact())
	}
	return strings.Join(parts, " ")
}

// answer describes the secret that a resource name resolves to in a view.
func answer(t *testing.T, v *View, name string) string {
	t.Helper()
	a := v.Answer(nil, name)
	switch a.Standing {
	case AnswerUnknown:
		return "unknown"
	case AnswerPending:
		return "pending"
	}
	if a.Identity != nil {
		return a.Identity.ID.String()
	}
	s, err := a.Build()
	must(t, err)
	must(t, s.ValidateAll())
	return subjects(t, s)
}

// Both domains of a migration belong to one CA. Plain contexts have the roots of both, a domain's context only its own,
// and a former domain's none. Federated roots appear only under their own names and in ALL (decision D24).
func TestD24MigratingAndFederatedDomainsInEachContext(t *testing.T) {
	old := newCA(t, "old.test")
	next := newCA(t, "new.test")
	gone := former(t, "gone.test")
	foreign := newCA(t, "foreign.test")
	web := old.identity("/ns/foo/sa/web")
	moved := next.identity("/ns/foo/sa/web")
	naming := map[string][]trust.ID{"foo/web": {web.ID}}
	v := &View{Identities: []*trust.Identity{web}, Bundles: []*trust.Bundle{line(t, old, next.bundle(), gone), foreign.bundle()}, Naming: naming}
	const nobody = "nobody is trusted"
	for name, want := range map[string]string{
		"ROOTCA":                "new.test,old.test",
		"service:foo/web":       "new.test,old.test spiffe://new.test/ns/foo/sa/web spiffe://old.test/ns/foo/sa/web",
		"spiffe://old.test":     "old.test",
		"spiffe://new.test":     "new.test",
		"spiffe://gone.test":    nobody,
		"spiffe://foreign.test": "foreign.test=foreign.test",
		"spiffe://nowhere.test": "unknown",
		"ALL":                   "foreign.test=foreign.test new.test=new.test old.test=old.test",
		"default":               web.ID.String(),

		"spiffe://old.test/ns/foo/sa/web":     web.ID.String(),
		"spiffe://new.test/ns/foo/sa/web":     web.ID.String(),
		"spiffe://gone.test/ns/foo/sa/web":    web.ID.String(),
		"spiffe://foreign.test/ns/foo/sa/web": "unknown",
		"spiffe://new.test/ns/foo/sa/other":   "unknown",
	} {
		if got := answer(t, v, name); got != want {
			t.Errorf("%s is %q; want %q", name, got, want)
		}
	}

	// The migration is over: the new domain comes first, the old one has no roots any more.
	v = &View{Identities: []*trust.Identity{moved}, Bundles: []*trust.Bundle{line(t, next, former(t, "old.test"), gone), foreign.bundle()}, Naming: naming}
	for name, want := range map[string]string{
		"ROOTCA":                          "new.test",
		"service:foo/web":                 "new.test spiffe://new.test/ns/foo/sa/web spiffe://old.test/ns/foo/sa/web",
		"spiffe://old.test":               nobody,
		"spiffe://new.test":               "new.test",
		"ALL":                             "foreign.test=foreign.test new.test=new.test",
		"spiffe://old.test/ns/foo/sa/web": moved.ID.String(),
	} {
		if got := answer(t, v, name); got != want {
			t.Errorf("once it is over, %s is %q; want %q", name, got, want)
		}
	}

	// A federated bundle is ignored if its trust domain is one of the CA's own, including former ones.
	v = &View{Identities: []*trust.Identity{web}, Bundles: []*trust.Bundle{line(t, old, gone), newCA(t, "gone.test").bundle()}}
	if got := answer(t, v, "ALL") + ", " + answer(t, v, "spiffe://gone.test"); got != "old.test=old.test, "+nobody {
		t.Errorf("a foreign domain with a former own name: %s", got)
	}
}

// A plain validation context cannot bind a root to a trust domain. So a service with local identities gets the local
// roots, and matchers for those identities only. A service with only federated identities uses Envoy's SPIFFE
// validator, which checks each against its own domain's roots.
func TestD24ServicesOfFederatedIdentities(t *testing.T) {
	own := newCA(t, "own.test")
	one := newCA(t, "one.test")
	two := newCA(t, "two.test")
	id := func(text string) trust.ID {
		id, err := trust.ParseID(text)
		must(t, err)
		return id
	}
	a := id("spiffe://own.test/a")
	b := id("spiffe://one.test/b")
	c := id("spiffe://two.test/c")
	d := id("spiffe://empty.test/d")
	lost := id("spiffe://lost.test/e")
	v := &View{
		Identities: []*trust.Identity{own.identity("/web")}, Bundles: []*trust.Bundle{own.bundle(), one.bundle(), two.bundle(), newCA(t, "empty.test").emptyBundle()},
		Naming: map[string][]trust.ID{"s/own": {a, a}, "s/mixed": {b, a}, "s/one": {b}, "s/two": {c, b, lost}, "s/empty": {d}, "s/lost": {lost}, "s/none": {},
			"s/alias": {a, id("spiffe://alias.test/a")}, "s/same path": {a, id("spiffe://one.test/a"), id("spiffe://alias.test/other")}},
	}
	for name, want := range map[string]string{
		"s/own":   "own.test spiffe://own.test/a | ",
		"s/mixed": "own.test spiffe://own.test/a | spiffe://one.test/b",
		"s/one":   "one.test=one.test spiffe://one.test/b | ",
		"s/two":   "one.test=one.test two.test=two.test spiffe://one.test/b spiffe://two.test/c | spiffe://lost.test/e",
		"s/empty": "nobody is trusted | spiffe://empty.test/d",
		"s/lost":  "nobody is trusted | spiffe://lost.test/e",
		"s/none":  "nobody is trusted | ",

		"s/alias":     "own.test spiffe://own.test/a | ", // servers list aliases next to the real identity
		"s/same path": "own.test spiffe://own.test/a | spiffe://one.test/a spiffe://alias.test/other",
	} {
		if got := answer(t, v, "service:"+name) + " | " + strings.Join(v.LeftOut(name), " "); got != want {
			t.Errorf("service:%s is %q; want %q", name, got, want)
		}
	}
	for name, want := range map[string]bool{
		"s/own": true, "s/mixed": true, "s/one": false, "s/two": false, "s/none": false, "s/unknown": false,
	} {
		if v.TrustsOwn("service:"+name) != want {
			t.Errorf("an ACK of service:%s counts for the own bundle: %v", name, !want)
		}
	}
}

// During a migration, a context for one of the two domains does not show that the proxy has the roots of both, so it is
// no evidence for the rotation (decision D1).
func TestD1ContextsOfOneDomainDuringAMigration(t *testing.T) {
	old := newCA(t, "old.test")
	next := newCA(t, "new.test")
	gone := former(t, "gone.test")
	for _, c := range []struct {
		own  *trust.Bundle
		want string
	}{
		{old.bundle(), "ALL ROOTCA spiffe://old.test"},
		{line(t, old, gone), "ALL ROOTCA spiffe://old.test"},
		{line(t, old, next.bundle(), gone), "ALL ROOTCA"},
		{line(t, next, former(t, "old.test"), gone), "ALL ROOTCA spiffe://new.test"},
	} {
		v := &View{Bundles: []*trust.Bundle{c.own}}
		var got []string
		for _, name := range []string{"ALL", "ROOTCA", "spiffe://gone.test", "spiffe://new.test", "spiffe://old.test", "spiffe://foreign.test", "default"} {
			if v.TrustsOwn(name) {
				got = append(got, name)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("with %d kin an ACK counts of %v; want %s", len(c.own.MigrationBundles()), got, c.want)
		}
	}
}

// A proxy with a context that has only the old domain's roots would reject migrated peers there. It counts as lagging
// while the migration has both domains, even if it has acknowledged every response.
func TestD1AContextThatAMigrationNarrows(t *testing.T) {
	old := newCA(t, "old.test")
	next := newCA(t, "new.test")
	web := old.identity("/web")
	moved := next.identity("/web")
	at := func(b *trust.Bundle, n uint64) View {
		id := web
		if b.Domain() == next.domain {
			id = moved
		}
		return View{Identities: []*trust.Identity{id}, Bundles: []*trust.Bundle{b.WithGeneration(n)}, Generation: n}
	}
	first := at(old.bundle(), 1)
	box := newBox(&first)
	table := openTable(t, t.TempDir())
	a := start(t, withTable(box, table))
	c := a.sotw("default", "ROOTCA", "spiffe://old.test")
	c.next()
	c.ack("default", "ROOTCA", "spiffe://old.test")
	waitState(t, table, "before", 1, func(s consumers.State) bool { return s.Generation == 1 && len(lagging(s, 1)) == 0 })

	box.set(at(line(t, old, next.bundle()), 2))
	c.next()
	c.ack("default", "ROOTCA", "spiffe://old.test")
	waitStream(a, "the roots of both", func(st StreamStatus) bool {
		return len(st.Resources) == 3 && !slices.ContainsFunc(st.Resources, func(r ResourceStatus) bool { return r.Acked.Generation < 2 })
	})
	waitState(t, table, "behind with the one context of the old domain alone", 2, func(s consumers.State) bool {
		return s.Generation == 1 && len(lagging(s, 2)) == 1 && strings.Contains(lagging(s, 2)[0].Why, "latest roots in spiffe://old.test")
	})
	c.ack("default", "ROOTCA") // unsubscribes from the old domain's context
	c.next()
	waitState(t, table, "without that", 2, func(s consumers.State) bool { return s.Generation == 2 && len(lagging(s, 2)) == 0 })

	c.ack("default", "ROOTCA", "spiffe://old.test")
	c.next()
	c.ack("default", "ROOTCA", "spiffe://old.test")
	box.set(at(line(t, next, former(t, "old.test")), 3))
	c.next()
	c.ack("default", "ROOTCA", "spiffe://old.test")
	waitState(t, table, "the old domain is left", 3, func(s consumers.State) bool { return s.Generation == 3 && len(lagging(s, 3)) == 0 })
}

// During a migration too, a leaf of the new domain is withheld until the proxy has acknowledged its root, and remains
// usable as long as that root is in the bundle.
func TestD5ALeafOfTheOtherDomainWaits(t *testing.T) {
	old := newCA(t, "old.test")
	next := newCA(t, "new.test")
	web := old.identity("/ns/foo/sa/web")
	moved := next.identity("/ns/foo/sa/web")
	alone := old.bundle()
	both := line(t, old, next.bundle())
	box := newBox(&View{Identities: []*trust.Identity{web}, Bundles: []*trust.Bundle{alone}, Generation: 1})
	a := start(t, Config{Attest: box.attest})
	c := a.sotw("default", "ROOTCA")
	c.next()
	c.ack("default", "ROOTCA")
	waitStream(a, "acknowledged", func(st StreamStatus) bool { return len(st.Resources) == 2 && st.Resources[0].Acked.Version != "" })
	box.set(View{Identities: []*trust.Identity{moved}, Bundles: []*trust.Bundle{both}, Generation: 2})
	got := c.next()
	if subjects(t, got["ROOTCA"]) != "new.test,old.test" {
		t.Errorf("the roots are %s", subjects(t, got["ROOTCA"]))
	}
	wantIdentity(t, got["default"], web)
	c.ack("default", "ROOTCA")
	wantIdentity(t, c.next()["default"], moved)

	now := time.Now()
	for name, c := range map[string]struct {
		id   *trust.Identity
		b    *trust.Bundle
		want bool
	}{
		"old, both":           {web, both, true},
		"new, both":           {moved, both, true},
		"new, new alone":      {moved, line(t, next, former(t, "old.test")), true},
		"old, new alone":      {web, line(t, next, former(t, "old.test")), false},
		"new, old alone":      {moved, alone, false},
		"by the other's root": {forged(t, next, "spiffe://old.test/ns/foo/sa/web"), both, false},
		"nothing":             {web, nil, false},
	} {
		if StillWorks(c.id.Chain, c.b, now) != c.want {
			t.Errorf("%s: it works: %v", name, !c.want)
		}
	}
}

// forged returns an identity whose trust domain differs from that of the CA that signs it.
func forged(t *testing.T, by *testChain, text string) *trust.Identity {
	t.Helper()
	id, err := trust.ParseID(text)
	must(t, err)
	other := *by
	other.domain = id.Domain()
	return other.identity(id.Path())
}

// A federated root is valid only for identities of its own trust domain. Anything else that it signs is rejected, both
// by go-spiffe with the Workload API's bundles and by trust.Verify.
func TestD24AFederatedRootSignsAnOwnIdentity(t *testing.T) {
	old := newCA(t, "old.test")
	next := newCA(t, "new.test")
	foreign := newCA(t, "foreign.test")
	own := line(t, old, next.bundle())
	box := newBox(&View{Identities: []*trust.Identity{old.identity("/web")}, Bundles: []*trust.Bundle{own, foreign.bundle()}})
	a := start(t, Config{Attest: box.attest})
	x, err := a.workload().FetchX509Context(a.context())
	must(t, err)
	want(t, "bundles", x.Bundles.Len(), 3)
	lookup := func(d trust.Domain) *trust.Bundle {
		if d == foreign.bundle().Domain() {
			return foreign.bundle()
		}
		return own.Of(d)
	}
	for name, c := range map[string]struct {
		id    *trust.Identity
		taken bool
	}{
		"own":                      {old.identity("/a"), true},
		"kin":                      {next.identity("/a"), true},
		"foreign":                  {foreign.identity("/a"), true},
		"foreign root, own name":   {forged(t, foreign, "spiffe://old.test/a"), false},
		"foreign root, kin's name": {forged(t, foreign, "spiffe://new.test/a"), false},
		"own root, foreign name":   {forged(t, old, "spiffe://foreign.test/a"), false},
		"own root, kin's name":     {forged(t, old, "spiffe://new.test/a"), false},
		"foreign root, no domain":  {forged(t, foreign, "spiffe://nowhere.test/a"), false},
	} {
		if _, _, err := x509svid.Verify(c.id.Chain, x.Bundles); (err == nil) != c.taken {
			t.Errorf("%s, by go-spiffe: %v", name, err)
		}
		if _, _, err := trust.Verify(c.id.Chain, lookup, time.Now()); (err == nil) != c.taken {
			t.Errorf("%s, by trust.Verify: %v", name, err)
		}
	}
}

// During a migration, the Workload API serves a separate bundle for each trust domain, and none for a former one. The
// SVID comes with the bundle of its own domain.
func TestWorkloadAPIWithMigrationBundles(t *testing.T) {
	old := newCA(t, "old.test")
	next := newCA(t, "new.test")
	web := old.identity("/web")
	moved := next.identity("/web")
	box := newBox(&View{Identities: []*trust.Identity{web}, Bundles: []*trust.Bundle{old.bundle()}})
	a := start(t, Config{Attest: box.attest})
	seen := func() string {
		t.Helper()
		x, err := a.workload().FetchX509Context(a.context())
		must(t, err)
		all, err := a.workload().FetchX509Bundles(a.context())
		must(t, err)
		want(t, "bundles of both calls", all.Len(), x.Bundles.Len())
		var names []string
		for _, b := range x.Bundles.Bundles() {
			names = append(names, b.TrustDomain().Name())
		}
		slices.Sort(names)
		return x.DefaultSVID().ID.String() + " " + strings.Join(names, " ")
	}
	want(t, "before", seen(), "spiffe://old.test/web old.test")
	box.set(View{Identities: []*trust.Identity{web}, Bundles: []*trust.Bundle{line(t, old, next.bundle())}})
	want(t, "accepted", seen(), "spiffe://old.test/web new.test old.test")
	box.set(View{Identities: []*trust.Identity{moved}, Bundles: []*trust.Bundle{line(t, old, next.bundle())}})
	want(t, "moved", seen(), "spiffe://new.test/web new.test old.test")
	box.set(View{Identities: []*trust.Identity{moved}, Bundles: []*trust.Bundle{line(t, next, former(t, "old.test"))}})
	want(t, "over", seen(), "spiffe://new.test/web new.test")
}

// countedServices counts the subscriptions to each service.
type countedServices struct {
	mu    sync.Mutex
	holds map[string]int
}

func (h *countedServices) Subscribe(service string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if service == "foo/full" {
		return fmt.Errorf("no room")
	}
	h.holds[service]++
	return nil
}

func (h *countedServices) Unsubscribe(service string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holds[service]--
	if h.holds[service] == 0 {
		delete(h.holds, service)
	}
}

func (h *countedServices) String() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var out []string
	for _, name := range slices.Sorted(maps.Keys(h.holds)) {
		out = append(out, fmt.Sprintf("%s:%d", name, h.holds[name]))
	}
	return strings.Join(out, " ")
}

func (h *countedServices) wait(t *testing.T, want string) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); h.String() != want; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("asked for is %q; want %q", h, want)
		}
	}
}

// A service is subscribed to while any proxy requests its name. Until the first update a proxy waits, and never gets a
// context without matchers.
func TestD25AServiceIsAskedFor(t *testing.T) {
	ca := newCA(t, "own.test")
	web := ca.identity("/web")
	base := View{Identities: []*trust.Identity{web}, Bundles: []*trust.Bundle{ca.bundle()}, LoadsNaming: true}
	box := newBox(&base)
	h := &countedServices{holds: map[string]int{}}
	a := start(t, Config{Attest: box.attest, Services: h})
	d := a.delta(nil, "service:foo/web", "service:foo", "service:foo/full")
	want(t, "names", namesOf(d.next()), "")
	want(t, "removed", d.removed(), "service:foo")
	d.ack()
	other := a.sotw("service:foo/web", "service:foo/api")
	a.waitForAll("asking", 2, func(st StreamStatus) bool { return len(st.Resources) > 1 })
	want(t, "asked for", h.String(), "foo/api:1 foo/web:2")
	if !strings.Contains(a.log.String(), "cannot subscribe to the service") {
		t.Error("nobody hears of the name that there was no room for")
	}

	known := base
	known.Naming = map[string][]trust.ID{"foo/web": {web.ID}}
	box.set(known)
	want(t, "context", subjects(t, d.next()["service:foo/web"]), "own.test spiffe://own.test/web")
	want(t, "context", subjects(t, other.next()["service:foo/web"]), "own.test spiffe://own.test/web")
	d.ack()
	other.ack()
	none := base
	none.Naming = map[string][]trust.ID{"foo/web": {}}
	box.set(none)
	want(t, "context", subjects(t, d.next()["service:foo/web"]), "nobody is trusted")
	want(t, "context", subjects(t, other.next()["service:foo/web"]), "nobody is trusted")
	must(t, other.stream.CloseSend())
	h.wait(t, "foo/web:1")
	a.conn.Close()
	h.wait(t, "")
}

// A proxy keeps a validation context across its streams. An agent withdraws it only once a server has sent the bundles.
func TestAContextFromAnEarlierStreamIsWithdrawn(t *testing.T) {
	const name = "spiffe://removed.test"
	ca := newCA(t, "own.test")
	view := View{Identities: []*trust.Identity{ca.identity("/web")}, Bundles: []*trust.Bundle{ca.bundle()}}
	box := newBox(&view)
	a := start(t, Config{Attest: box.attest})
	stream, err := secretv3.NewSecretDiscoveryServiceClient(a.conn).StreamSecrets(a.context())
	must(t, err)
	resumed := &sotw{t: t, stream: stream, names: []string{name}}
	resumed.send(&discoveryv3.DiscoveryRequest{TypeUrl: typeURL, ResourceNames: resumed.names, VersionInfo: "earlier"})
	want(t, "from a starting agent", namesOf(resumed.next()), "")
	resumed.ack()

	synced := view
	synced.Synced = true
	box.set(synced)
	want(t, "state of the world", subjects(t, resumed.next()[name]), "nobody is trusted")
	want(t, "delta", subjects(t, a.delta(map[string]string{name: "earlier"}, name).next()[name]), "nobody is trusted")
	want(t, "a new proxy", namesOf(a.sotw(name).next()), "")
	a.waitForAll("the name is reported", 3, func(st StreamStatus) bool {
		return len(st.Resources) == 1 && st.Resources[0].Unknown
	})
}

func TestFederateROOTCASparesTheMeshsOwnProxies(t *testing.T) {
	own := newCA(t, "own.test")
	box := newBox(&View{
		Identities: []*trust.Identity{own.identity("/ns/foo/sa/web")},
		Bundles:    []*trust.Bundle{own.bundle(), newCA(t, "foreign.test").bundle()},
	})
	const local, all = "own.test", "foreign.test=foreign.test own.test=own.test"
	for _, c := range []struct {
		federate    bool
		node, roots string
	}{{false, "istio", local}, {true, "istio", all}, {true, "", all}, {true, xds.MeshProxy, local}} {
		a := start(t, Config{Attest: box.attest, FederateROOTCA: c.federate})
		stream, err := secretv3.NewSecretDiscoveryServiceClient(a.conn).StreamSecrets(a.context())
		must(t, err)
		client := &sotw{t: t, stream: stream}
		client.send(&discoveryv3.DiscoveryRequest{
			TypeUrl: typeURL, ResourceNames: []string{NameRoots}, Node: &corev3.Node{Id: c.node},
		})
		got := subjects(t, client.next()[NameRoots])
		status := a.waitFor("a stream", anyState).Resources[0]
		if got != c.roots || status.AllBundles() != (c.roots == all) {
			t.Errorf("%+v: got %q, and the status %+v", c, got, status)
		}
	}
}
