package agent

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
)

func domainOf(name string) trust.Domain { return must(trust.ParseDomain(name)) }

// rootOf creates a root certificate for a trust domain.
func rootOf(t *testing.T, name string) *x509.Certificate {
	return catest.NewSigner(t, domainOf(name)).Root
}

// TestD24AViewOfAllThatIsKnown checks that the SDS view has the local bundle with its migration bundles, the federated
// bundles of other trust domains, and services' identities. Configured services are not requested from the server, and
// each change wakes waiters.
func TestD24AViewOfAllThatIsKnown(t *testing.T) {
	own := rootOf(t, "own.test")
	next := rootOf(t, "next.test")
	other := rootOf(t, "other.test")
	_, key, err := ed25519.GenerateKey(nil)
	must(key, err)
	kept := client.OpenPinnedTrust(client.PinnedTrustConfig{Domain: domainOf("own.test")})
	signed := trust.SignBundle(key, must(proto.Marshal(&chanceryv1.Bundle{TrustDomain: "own.test", Generation: 1, Roots: [][]byte{own.Raw}})))
	must(kept.Take(nil, &chanceryv1.SignedBundle{Bundle: signed.Bundle, Signature: signed.Signature, Key: signed.Key}))
	var said bytes.Buffer
	config := map[string][]trust.ID{"foo/fixed": {must(trust.ParseID("spiffe://own.test/fixed"))}}
	k := &IdentityManager{
		logger: slog.New(slog.NewTextHandler(&said, nil)),
		config: IdentityConfig{Client: client.Config{
			Federation: client.OpenFederation(client.FederationConfig{Anchor: kept}), Naming: client.OpenNaming(client.NamingConfig{}),
		}},
		Rotator: rotate.NewRotator(rotate.RotatorConfig{ID: must(trust.ParseID("spiffe://own.test/web")), Logger: slog.New(slog.DiscardHandler)}),
	}
	source := newViews(k, viewsConfig{naming: config}).current
	text := func(v *sds.View) string {
		var out []string
		for _, b := range v.Bundles {
			out = append(out, fmt.Sprintf("%s+%d", b.Domain(), len(b.MigrationBundles())))
		}
		for _, s := range slices.Sorted(maps.Keys(v.Naming)) {
			out = append(out, fmt.Sprintf("%s=%d", s, len(v.Naming[s])))
		}
		return strings.Join(out, " ")
	}
	want := func(what, want string) {
		t.Helper()
		if v, _ := source(); text(v) != want || !v.LoadsNaming {
			t.Errorf("%s: the view is %q; want %q", what, text(v), want)
		}
	}
	woken := func(what string, changed <-chan struct{}) {
		t.Helper()
		select {
		case <-changed:
		case <-time.After(wait.Limit):
			t.Fatalf("%s: nobody is woken", what)
		}
	}
	federation := func(version uint64, domains ...string) {
		m := &chanceryv1.Federation{TrustDomain: "own.test", Version: version}
		for _, d := range domains {
			m.Bundles = append(m.Bundles, &chanceryv1.ForeignBundle{TrustDomain: d, Sequence: 1, Roots: [][]byte{other.Raw}})
		}
		x := trust.SignFederation(key, must(proto.Marshal(m)))
		if err := k.config.Client.Federation.Take(&chanceryv1.SignedFederation{Federation: x.Federation, Signature: x.Signature, Key: x.Key}); err != nil {
			t.Fatal(err)
		}
	}
	want("before there is anything", "foo/fixed=1")
	first, changed := source()
	if again, same := source(); again != first || same != changed {
		t.Error("the same is made twice")
	}
	federation(1, "foreign.test")
	woken("a foreign domain", changed)
	want("as long as there is no identity", "foo/fixed=1")

	s := services{k.config.Client.Naming, config}
	for _, name := range []string{"foo/api", "foo/fixed"} {
		if err := s.Subscribe(name); err != nil {
			t.Fatal(err)
		}
		defer s.Unsubscribe(name)
	}
	if asked, _ := k.config.Client.Naming.Subscriptions(); len(asked) != 1 || asked[0] != "foo/api" {
		t.Errorf("the server is asked for %v", asked)
	}
	_, changed = source()
	k.config.Client.Naming.Take([]*chanceryv1.ServiceIdentities{{Service: "foo/api", SpiffeIds: []string{"spiffe://own.test/a", "spiffe://foreign.test/b"}}})
	woken("who serves a service", changed)
	want("with naming", "foo/api=2 foo/fixed=1")

	v := &views{manager: k, naming: config, view: &sds.View{LoadsNaming: true}, logged: map[string]string{}}
	line := must(must(trust.NewBundle(domainOf("own.test"), 2, []*x509.Certificate{own})).WithMigrationBundles(must(trust.NewBundle(domainOf("next.test"), 2, []*x509.Certificate{next}))))
	federation(2, "foreign.test", "next.test")
	bundles, _, federated := k.config.Client.Federation.Current()
	known, named := k.config.Client.Naming.Known()
	id := &trust.Identity{ID: must(trust.ParseID("spiffe://own.test/web")), Bundle: line}
	in := inputs{id: id, federated: bundles, known: known, federatedChanged: federated, named: named}
	for range 2 {
		if got := text(v.build(in)); got != "own.test+1 foreign.test+0 foo/api=2 foo/fixed=1" {
			t.Errorf("with an identity the view is %q", got)
		}
	}
	if got := said.String(); strings.Count(got, "omitted from a service's validation context") != 1 || !strings.Contains(got, "spiffe://foreign.test/b") {
		t.Errorf("of what is left out is said: %s", got)
	}
}

// TestWhatIsNamed checks that namesOf reports requested trust domains that are unknown, and resource names in a former
// or migrating trust domain, with limits on their number and length.
func TestWhatIsNamed(t *testing.T) {
	bundle := func(name string, roots ...*x509.Certificate) *trust.Bundle {
		return must(trust.NewBundle(domainOf(name), 1, roots))
	}
	old := rootOf(t, "old.test")
	next := rootOf(t, "next.test")
	names := []string{
		"default", "ROOTCA", "spiffe://old.test", "spiffe://old.test/ns/a/sa/b", "spiffe://next.test", "spiffe://gone.test/x", "service:old.test/x",
		"spiffe://nowhere.test", "spiffe://nowhere.test/id", "spiffe://foreign.test", "spiffe://", "spiffe://UPPER",
	}
	st := sds.StreamStatus{}
	for _, name := range names {
		st.Resources = append(st.Resources, sds.ResourceStatus{Name: name, Unknown: strings.Contains(name, "nowhere")})
	}
	for name, c := range map[string]struct {
		own           *trust.Bundle
		unknown, want string
	}{
		"nothing yet":          {nil, "", ""},
		"one domain":           {bundle("old.test", old), "nowhere.test", ""},
		"a former one":         {must(bundle("next.test", next).WithMigrationBundles(bundle("gone.test"), bundle("old.test"))), "nowhere.test", "spiffe://gone.test/x spiffe://old.test spiffe://old.test/ns/a/sa/b"},
		"during the migration": {must(bundle("old.test", old).WithMigrationBundles(bundle("gone.test"), bundle("next.test", next))), "nowhere.test", "spiffe://gone.test/x spiffe://old.test spiffe://old.test/ns/a/sa/b spiffe://next.test"},
	} {
		unknown, former := namesOf([]sds.StreamStatus{st, st}, c.own)
		if strings.Join(unknown, " ") != c.unknown || strings.Join(former, " ") != c.want {
			t.Errorf("%s: unknown are %v, former names %v", name, unknown, former)
		}
	}
	many := sds.StreamStatus{}
	for i := range 50 {
		many.Resources = append(many.Resources, sds.ResourceStatus{Name: fmt.Sprintf("spiffe://td%d", i), Unknown: true},
			sds.ResourceStatus{Name: fmt.Sprintf("spiffe://gone.test/%d%s", i, strings.Repeat("x", 500))})
	}
	unknown, former := namesOf([]sds.StreamStatus{many}, must(bundle("next.test", next).WithMigrationBundles(bundle("gone.test"))))
	if len(unknown) != maxNames || len(former) != maxNames || len(former[0]) != maxNameBytes {
		t.Errorf("%d unknown, %d former names of %d bytes", len(unknown), len(former), len(former[0]))
	}
	unicode := sds.StreamStatus{Resources: []sds.ResourceStatus{{Name: "spiffe://gone.test/" + strings.Repeat("ü", 500)}}}
	_, former = namesOf([]sds.StreamStatus{unicode}, must(bundle("next.test", next).WithMigrationBundles(bundle("gone.test"))))
	if len(former) != 1 || !utf8.ValidString(former[0]) || len(former[0]) > maxNameBytes {
		t.Errorf("a name that is cut in a letter is %q", former)
	}
}
