package namingserver

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/naming"
)

func domain(t *testing.T, name string) trust.Domain {
	t.Helper()
	d, err := trust.ParseDomain(name)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestParse(t *testing.T) {
	known := []clusters.Config{{Name: "east", Kubeconfig: "/east"}, {Name: "here", InCluster: true}, {Name: "files", JWKSFile: "/jwks"}}
	rule := func(service string, ids ...string) Config { return Config{Rules: []RuleConfig{{service, ids}}} }
	for _, c := range []struct {
		in    Config
		error string
	}{
		{Config{}, "naming: clusters and rules are both empty"},
		{Config{Clusters: []ClusterConfig{{Name: "east", TrustDomain: "other"}, {Name: "here"}}, RootNamespace: "root", ClusterDomain: "k8s.example.com"}, ""},
		{Config{Clusters: []ClusterConfig{{Name: "east"}, {Name: "east"}}}, `naming.clusters[1].name: "east" is listed twice`},
		{Config{Clusters: []ClusterConfig{{Name: "west"}}}, `naming.clusters[0].name: "west" is not in the server's`},
		{Config{Clusters: []ClusterConfig{{Name: "files"}}}, `naming.clusters[0].name: cluster "files" in`},
		{Config{Clusters: []ClusterConfig{{Name: "east", TrustDomain: "A"}}}, `naming.clusters[0].trustDomain: trust domain "A"`},
		{Config{Clusters: []ClusterConfig{{Name: "east"}}, RootNamespace: "a/b"}, "naming.rootNamespace"},
		{Config{Clusters: []ClusterConfig{{Name: "east"}}, ClusterDomain: "*.local"}, "naming.clusterDomain"},
		{rule("web", "spiffe://td/x"), `naming.rules[0].service: service "web" must be`},
		{rule("shop/web"), ""},
		{rule("shop/web", "spiffe://td/chancery/server"), "naming.rules[0].identities[0]: spiffe://td/chancery/server is reserved for Chancery"},
		{rule("shop/web", "spiffe://td/x", "spiffe://td"), "naming.rules[0].identities[1]: SPIFFE ID"},
		{rule("shop/web", make([]string, naming.MaxNamed+1)...), "201 identities; the limit is 200"},
		{Config{Rules: []RuleConfig{{Service: "a/b"}, {Service: "a/b"}}}, `naming.rules[1].service: "a/b" is already in rules[0]`},
		{Config{Rules: make([]RuleConfig, maxRules+1)}, "10001 rules; the limit is 10000"},
	} {
		_, err := Parse(&c.in, domain(t, "td"), known)
		if (err == nil) != (c.error == "") || (err != nil && !strings.Contains(err.Error(), c.error)) {
			t.Errorf("%+v: %v, want %q", c.in, err, c.error)
		}
	}
	if p, err := Parse(nil, domain(t, "td"), known); p != nil || err != nil {
		t.Error(p, err)
	}
	p, err := Parse(&Config{Clusters: []ClusterConfig{{Name: "east", TrustDomain: "other"}, {Name: "here"}}}, domain(t, "td"), known)
	if err != nil || !slices.Equal(p.clusters, []cluster{{"east", "/east", domain(t, "other"), false}, {"here", "", domain(t, "td"), false}}) || p.root != "istio-system" || p.clusterDomain != "cluster.local" {
		t.Errorf("%+v, %v", p, err)
	}
}

// openController opens a controller with rules, over a document that the test changes.
func openController(t *testing.T, doc *atomic.Pointer[document.Document], aliases ...string) *Controller {
	t.Helper()
	p, err := Parse(&Config{Rules: []RuleConfig{{"shop/web", []string{"spiffe://td/ns/shop/sa/web", "spiffe://foreign/x"}}}}, domain(t, "td"), nil)
	if err != nil {
		t.Fatal(err)
	}
	env := Env{
		Authority: polled(doc.Load), Domain: domain(t, "td"), Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(), RecordRead: func(string, string) {},
		ActorOf: func(ctx context.Context) (string, error) {
			if ctx.Value(who{}) == nil {
				return "", status.Error(codes.PermissionDenied, "who are you?")
			}
			return "root", nil
		},
	}
	for _, a := range aliases {
		env.Aliases = append(env.Aliases, domain(t, a))
	}
	d, err := p.Open(env)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

type who struct{}

// TestFollowsTheDocument checks that identities are expanded to the local trust domain and its aliases, and that
// subscribers are notified once at startup and not again while the document is unchanged. A later version's revocation
// applies to the identity under each alias, until it is restored.
func TestFollowsTheDocument(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var doc atomic.Pointer[document.Document]
		doc.Store(&document.Document{Version: 1, Domains: map[string]*document.DomainState{"td": {}}})
		d := openController(t, &doc, "alias")
		var told [][]string
		d.OnChange(func(s ...string) { told = append(told, s) })
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { d.Run(ctx) })
		synctest.Wait()
		if len(told) != 1 || told[0] != nil {
			t.Errorf("told %q at the start; that all is known should be told once", told)
		}
		if ids, standing := d.Source()("", "shop/web"); standing != trust.NamingKnown || !slices.Equal(ids, []string{"spiffe://alias/ns/shop/sa/web", "spiffe://foreign/x", "spiffe://td/ns/shop/sa/web"}) {
			t.Errorf("%q, %v", ids, standing)
		}
		if ids, standing := d.Source()("", "shop/none"); standing == trust.NamingKnown || len(ids) > 0 {
			t.Errorf("%q, %v", ids, standing)
		}
		time.Sleep(10 * time.Second)
		if synctest.Wait(); len(told) != 1 {
			t.Errorf("told %q while nothing changed", told)
		}
		id, err := trust.ParseID("spiffe://alias/ns/shop/sa/web")
		if err != nil {
			t.Fatal(err)
		}
		for _, restored := range []*time.Time{nil, new(time.Now())} {
			revocation := document.Revocation{Restored: restored}
			revocation.SPIFFEID = "spiffe://td/ns/shop/sa/web"
			doc.Store(&document.Document{Version: doc.Load().Version + 1, Domains: map[string]*document.DomainState{
				"td": {Revocations: []document.Revocation{revocation}},
			}})
			time.Sleep(pollInterval)
			synctest.Wait()
			if got, want := d.Revoked(id), restored == nil; got != want {
				t.Errorf("in version %d, %s is revoked: %t, want %t", doc.Load().Version, id, got, want)
			}
		}
		cancel()
		wg.Wait()
	})
}

// TestOnlyNewsMakesListsAnew checks that a new document version rebuilds the identity lists only if it changes aliases
// or relevant revocations.
func TestOnlyNewsMakesListsAnew(t *testing.T) {
	var doc atomic.Pointer[document.Document]
	now := time.Now()
	version := uint64(0)
	state := func(s document.DomainState) {
		version++
		doc.Store(&document.Document{Version: version, Domains: map[string]*document.DomainState{"td": &s}})
	}
	state(document.DomainState{})
	d := openController(t, &doc, "alias")
	identity := document.Revocation{Predicate: document.Predicate{SPIFFEID: "spiffe://td/ns/shop/sa/web"}, Time: now}
	restored := identity
	restored.Restored = &now
	for _, c := range []struct {
		name string
		next document.DomainState
		news bool
	}{
		{"nothing", document.DomainState{}, false},
		{"a certificate revoked", document.DomainState{Revocations: []document.Revocation{{Predicate: document.Predicate{Serial: "01"}, Time: now}}}, false},
		{"an identity revoked", document.DomainState{Revocations: []document.Revocation{identity}}, true},
		{"still revoked, and an issuer more", document.DomainState{Revocations: []document.Revocation{identity}, Authorities: []document.Authority{{Kind: document.KindIssuer}}}, false},
		{"restored", document.DomainState{Revocations: []document.Revocation{restored}}, true},
		{"all before a time", document.DomainState{Revocations: []document.Revocation{{Predicate: document.Predicate{IssuedBefore: &now}, Time: now}}}, true},
		{"a tainted issuer", document.DomainState{Authorities: []document.Authority{{Kind: document.KindIssuer, Tainted: &now}}}, true},
	} {
		state(c.next)
		if got := d.update(); got != c.news {
			t.Errorf("%s: %t", c.name, got)
		}
	}
}

// TestD25NoGrace checks that an identity gets no grace period if it is revoked or an authority is tainted.
func TestD25NoGrace(t *testing.T) {
	var doc atomic.Pointer[document.Document]
	now := time.Now()
	by := func(p document.Predicate) document.Revocation { return document.Revocation{Predicate: p, Time: now} }
	over := by(document.Predicate{IssuedBefore: &now})
	before := now.Add(-time.Second)
	over.Until = &before
	restored := by(document.Predicate{SPIFFEID: "spiffe://td/ns/shop/sa/web"})
	restored.Restored = &now
	for _, c := range []struct {
		name    string
		state   document.DomainState
		revoked bool
	}{
		{"nothing", document.DomainState{}, false},
		{"the identity", document.DomainState{Revocations: []document.Revocation{by(document.Predicate{SPIFFEID: "spiffe://td/ns/shop/sa/web"})}}, true},
		{"its alias", document.DomainState{Revocations: []document.Revocation{by(document.Predicate{SPIFFEID: "spiffe://alias/ns/shop/sa/web"})}}, true},
		{"another", document.DomainState{Revocations: []document.Revocation{by(document.Predicate{SPIFFEID: "spiffe://td/ns/shop/sa/we"})}}, false},
		{"the same path of a foreign domain", document.DomainState{Revocations: []document.Revocation{by(document.Predicate{SPIFFEID: "spiffe://foreign/ns/shop/sa/web"})}}, false},
		{"restored", document.DomainState{Revocations: []document.Revocation{restored}}, false},
		{"one certificate", document.DomainState{Revocations: []document.Revocation{by(document.Predicate{Serial: "01"})}}, false},
		{"a node", document.DomainState{Revocations: []document.Revocation{by(document.Predicate{IssuedBefore: &now, Node: "n", Cluster: "c"})}}, false},
		{"all before a time", document.DomainState{Revocations: []document.Revocation{by(document.Predicate{IssuedBefore: &now})}}, true},
		{"all before a time, and nothing of that is left", document.DomainState{Revocations: []document.Revocation{over}}, false},
		{"a tainted issuer", document.DomainState{Authorities: []document.Authority{{Kind: document.KindIssuer}, {Kind: document.KindIssuer, Tainted: &now}}}, true},
	} {
		doc.Store(&document.Document{Version: 1, Domains: map[string]*document.DomainState{"td": &c.state}})
		d := openController(t, &doc, "alias")
		id, err := trust.ParseID("spiffe://td/ns/shop/sa/web")
		if err != nil {
			t.Fatal(err)
		}
		if got := d.Revoked(id); got != c.revoked {
			t.Errorf("%s: %t", c.name, got)
		}
		if d.Revoked(id.WithDomain(domain(t, "foreign"))) {
			t.Errorf("%s: says something of a foreign identity", c.name)
		}
	}
}

// The caller is authenticated first, and an unknown service is not reported as having no identities.
func TestShowNaming(t *testing.T) {
	var doc atomic.Pointer[document.Document]
	doc.Store(&document.Document{Version: 1, Domains: map[string]*document.DomainState{"td": {}}})
	d := openController(t, &doc)
	admin := context.WithValue(t.Context(), who{}, true)
	if _, err := d.ShowNaming(t.Context(), &chanceryv1.ShowNamingRequest{}); status.Code(err) != codes.PermissionDenied {
		t.Error(err)
	}
	if _, err := d.ShowNaming(admin, &chanceryv1.ShowNamingRequest{Service: "web"}); status.Code(err) != codes.InvalidArgument {
		t.Error(err)
	}
	for _, service := range []string{"shop/web", "shop/none"} {
		resp, err := d.ShowNaming(admin, &chanceryv1.ShowNamingRequest{Service: service})
		if err != nil || len(resp.GetServices()) != 1 {
			t.Fatal(resp, err)
		}
		s := resp.GetServices()[0]
		if s.GetUnknown() != (service == "shop/none") || len(s.GetIdentities()) == 0 == (service == "shop/web") {
			t.Errorf("%v", s)
		}
	}
	if resp, err := d.ShowNaming(admin, &chanceryv1.ShowNamingRequest{}); err != nil || len(resp.GetServices()) != 1 || len(resp.GetTrouble()) > 0 {
		t.Errorf("%v, %v", resp, err)
	}
	if s := new(health.State).Add(d.Problems()...); s.Kubernetes.Naming != "" || s.Kubernetes.Unread {
		t.Errorf("status %v", s)
	}
}

// Until a cluster has synced, no naming is published, and the admin API and metrics show why. No request is made before
// Run.
func TestAClusterThatWasNeverRead(t *testing.T) {
	file := filepath.Join(t.TempDir(), "kubeconfig")
	text := "apiVersion: v1\nkind: Config\nclusters: [{name: c, cluster: {server: 'https://127.0.0.1:1'}}]\ncontexts: [{name: c, context: {cluster: c, user: u}}]\nusers: [{name: u, user: {token: x}}]\ncurrent-context: c\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := Parse(&Config{Clusters: []ClusterConfig{{Name: "east"}}}, domain(t, "td"), []clusters.Config{{Name: "east", Kubeconfig: file}})
	if err != nil {
		t.Fatal(err)
	}
	doc := &document.Document{Version: 1, Domains: map[string]*document.DomainState{"td": {}}}
	reg := prometheus.NewRegistry()
	d, err := p.Open(Env{
		Authority: polled(func() *document.Document { return doc }), Domain: domain(t, "td"), Logger: slog.New(slog.DiscardHandler), Metrics: reg,
		RecordRead: func(string, string) {}, ActorOf: func(context.Context) (string, error) { return "root", nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = d.ShowNaming(t.Context(), &chanceryv1.ShowNamingRequest{})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "cluster east: not synced yet: [pod service endpointslice serviceentry workloadentry]") {
		t.Error(err)
	}
	d.engine.Cluster("east").Put(&naming.Pod{Namespace: "shop", Name: "web-1", Account: "web", Labels: naming.LabelsOf(map[string]string{"app": "web", "v": ""})})
	d.engine.Cluster("east").Put(&naming.Pod{Namespace: "shop", Name: "bare"})
	if some := d.Pods(1)["east"]; len(some) != 1 {
		t.Errorf("pods %#v, want one", some)
	}
	pods := d.Pods(10)["east"]
	slices.SortFunc(pods, func(a, b naming.Pod) int { return strings.Compare(a.Name, b.Name) })
	if want := []naming.Pod{
		{Namespace: "shop", Name: "bare", Account: "default"},
		{Namespace: "shop", Name: "web-1", Account: "web", Labels: "app=web,v="},
	}; !reflect.DeepEqual(pods, want) {
		t.Errorf("pods %#v, want %#v", pods, want)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- d.Run(ctx) }()
	deadline := time.Now().Add(30 * time.Second)
	for {
		_, err := d.ShowNaming(t.Context(), &chanceryv1.ShowNamingRequest{})
		if err != nil && strings.Contains(err.Error(), "cluster east: pods unreadable since") {
			break
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	s := new(health.State).Add(d.Problems()...)
	if !s.Kubernetes.Unread || !strings.Contains(s.Kubernetes.Naming, "cluster east: pods unreadable since") {
		t.Errorf("status %v", s)
	}
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	seen := 0
	for _, f := range families {
		if name := f.GetName(); name == "chancery_naming_cluster_unread" || name == "chancery_naming_cluster_failing" {
			seen++
			if v := f.GetMetric()[0].GetGauge().GetValue(); v < 1 {
				t.Errorf("%s is %v", name, v)
			}
		}
	}
	if seen != 2 {
		t.Errorf("%d metrics", seen)
	}
	cancel()
	if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// TestFormer checks that rules that refer to a migration's old trust domain are reported.
func TestFormer(t *testing.T) {
	var doc atomic.Pointer[document.Document]
	doc.Store(&document.Document{Version: 1, Domains: map[string]*document.DomainState{"td": {}}})
	d := openController(t, &doc)
	uses := d.Former(domain(t, "td"))
	if len(uses) != 1 || uses[0].Kind != "names" || uses[0].Who != "naming.rules[0]" || uses[0].Detail != "spiffe://td/ns/shop/sa/web" || uses[0].Count != 0 {
		t.Errorf("%+v", uses)
	}
	if uses := d.Former(domain(t, "other")); len(uses) > 0 {
		t.Errorf("%+v", uses)
	}
}

// polled is an Authority that signals no change.
type polled func() *document.Document

func (p polled) Document() *document.Document  { return p() }
func (p polled) NextDocument() <-chan struct{} { return nil }
