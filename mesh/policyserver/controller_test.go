package policyserver

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/trust"
)

func domain(t *testing.T, name string) trust.Domain {
	t.Helper()
	d, err := trust.ParseDomain(name)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

type who struct{}

// fixture is a controller for a directory of policy files, which runs until the test ends.
type fixture struct {
	*Controller
	t   *testing.T
	dir string
	doc atomic.Pointer[document.Document]
	reg *prometheus.Registry
	sub meshsync.PolicySubscription
}

func (w *fixture) write(name, text string) {
	w.t.Helper()
	if err := os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
}

func newFixture(t *testing.T, c *Config, files map[string]string, keys ...string) *fixture {
	t.Helper()
	dir := t.TempDir()
	c.Files = append(c.Files, dir)
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	w := newFixtureOf(t, c, nil, keys...)
	w.dir = dir
	return w
}

// newFixtureOf opens a controller with the given config.
func newFixtureOf(t *testing.T, c *Config, all []clusters.Config, keys ...string) *fixture {
	t.Helper()
	w := &fixture{t: t, reg: prometheus.NewRegistry()}
	w.doc.Store(&document.Document{Version: 1, Domains: map[string]*document.DomainState{"td": {}}})
	if keys == nil {
		keys = []string{filepath.Join(t.TempDir(), "keys.json")}
	}
	known, err := clusters.Parse(all)
	if err != nil {
		t.Fatal(err)
	}
	p, err := Parse(c, known)
	if err != nil {
		t.Fatal(err)
	}
	w.Controller, err = p.Open(Env{
		Authority: fakeAuthority{&w.doc}, Domain: domain(t, "td"), Aliases: []trust.Domain{domain(t, "alias")},
		Federated: func() []trust.Domain { return []trust.Domain{domain(t, "foreign")} },
		KeysFile:  keys[0], GoodFile: keys[0] + ".good",
		Naming: namedPods{{Namespace: "shop", Name: "web-1", Labels: map[string]string{"app": "web"}}, {Namespace: "shop", Name: "cart-1", ServiceAccount: "cart"}},
		Logger: slog.New(slog.DiscardHandler), Metrics: w.reg, RecordRead: func(string, string) {},
		ActorOf: func(ctx context.Context) (string, error) {
			if ctx.Value(who{}) == nil {
				return "", status.Error(codes.PermissionDenied, "who are you?")
			}
			return "root", nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	w.subscribe()
	return w
}

func (w *fixture) subscribe() {
	w.sub = w.Subscribe().Subscribe(policy.Workload{Namespace: "shop", ServiceAccount: "web", Name: "web-1", Labels: map[string]string{"app": "web"}})
}

// reopen replaces the controller, which must not run yet, by one with a changed Env.
func (w *fixture) reopen(edit func(*Env)) {
	w.t.Helper()
	env := w.env
	w.reg = prometheus.NewRegistry()
	env.Metrics = w.reg
	edit(&env)
	var err error
	w.Controller, err = w.settings.Open(env)
	if err != nil {
		w.t.Fatal(err)
	}
	w.subscribe()
}

// run runs the controller.
func (w *fixture) run() {
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	w.t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Error(err)
		}
	})
}

// until waits until the workload's policy set satisfies ok, and returns it.
func (w *fixture) until(what string, ok func(*policy.Set) bool) *policy.Set {
	w.t.Helper()
	end := time.After(30 * time.Second)
	for {
		set, _, changed := w.sub.Set()
		if ok(set) {
			return set
		}
		select {
		case <-changed:
		case <-end:
			w.t.Fatalf("not within 30 s: %s; have %+v, trouble %q", what, set, w.sources.failures(0))
		}
	}
}

func (w *fixture) list() (all []policy.Status, resp *chanceryv1.ListPoliciesResponse) {
	w.t.Helper()
	resp, err := w.Admin.ListPolicies(context.WithValue(w.t.Context(), who{}, true), &chanceryv1.ListPoliciesRequest{})
	if err != nil {
		w.t.Fatal(err)
	}
	for _, p := range resp.GetPolicies() {
		var s policy.Status
		if err := json.Unmarshal(p.GetStatus(), &s); err != nil {
			w.t.Fatal(err)
		}
		all = append(all, s)
	}
	return all, resp
}

func authorization(ns, name, action, principal string) string {
	return "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {namespace: " + ns + ", name: " + name + "}\nspec:\n  action: " + action +
		"\n  rules: [{from: [{source: {principals: [\"" + principal + "\"]}}]}]\n---\n"
}

const strictMesh = "apiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {namespace: istio-system, name: default}\nspec: {mtls: {mode: STRICT}}\n---\n"

// TestFilesBecomeSets checks that policies from files reach a workload, and are updated when the files change.
func TestFilesBecomeSets(t *testing.T) {
	w := newFixture(t, &Config{SeveralProviders: true}, map[string]string{
		"a.yaml": strictMesh + "kind: Deployment\napiVersion: apps/v1\n---\n" + authorization("shop", "web", "ALLOW", "td/ns/shop/sa/front"), "notes.txt": "not: [read",
	})
	if set, _, _ := w.sub.Set(); set != nil {
		t.Error("something is known before anything was read")
	}
	w.run()
	first := w.until("the first set", func(s *policy.Set) bool { return s != nil })
	if len(first.Authorizations) != 1 || first.Peer.Mode != policy.Strict || !first.Mesh.SeveralProviders || first.Mesh.RootNamespace != "istio-system" ||
		!slices.Equal(first.Mesh.TrustDomains, []string{"td", "alias"}) || !slices.Equal(first.Mesh.Federated, []string{"foreign"}) || first.Mesh.Paths != policy.PathBase {
		t.Errorf("%+v", first)
	}
	w.write("b.yaml", authorization("shop", "not", "DENY", "td/ns/evil/*"))
	w.until("a denial", func(s *policy.Set) bool { return len(s.Authorizations) == 2 && s.Generation > first.Generation })
	if err := os.Remove(filepath.Join(w.dir, "b.yaml")); err != nil {
		t.Fatal(err)
	}
	w.until("no denial", func(s *policy.Set) bool { return len(s.Authorizations) == 1 })
}

// TestD26LastGood checks that a file with invalid YAML changes no policy. An invalid object keeps its last valid
// version or, if it never had one, denies requests.
func TestD26LastGood(t *testing.T) {
	good := authorization("shop", "web", "ALLOW", "td/ns/shop/sa/front")
	w := newFixture(t, &Config{}, map[string]string{"a.yaml": good})
	w.run()
	w.until("the first set", func(s *policy.Set) bool { return s != nil && len(s.Authorizations) == 1 })
	w.write("a.yaml", good+"{{ not yaml")
	for deadline := time.Now().Add(30 * time.Second); len(w.sources.failures(0)) == 0; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("a file that is no YAML is no trouble")
		}
	}
	if failure := strings.Join(w.sources.failures(0), "; "); !strings.Contains(failure, filepath.Join(w.dir, "a.yaml")+":") {
		t.Errorf("%q names no line", failure)
	}
	if s := w.Health.Status(); s.Unread || s.Invalid != 0 || s.Objects != 1 {
		t.Errorf("%v", s)
	}
	w.write("a.yaml", strings.Replace(good, "principals", "colours", 1)+strings.Replace(authorization("shop", "new", "ALLOW", "x"), "principals", "colours", 1))
	set := w.until("the new one denies", func(s *policy.Set) bool { return len(s.Authorizations) == 2 })
	for _, a := range set.Authorizations {
		switch {
		case a.Ref.Name == "web" && (a.Action != policy.Allow || a.Broken != ""):
			t.Errorf("the one that was valid: %+v", a)
		case a.Ref.Name == "new" && (a.Action != policy.Deny || a.Broken == ""):
			t.Errorf("the one that never was: %+v", a)
		}
	}
	all, _ := w.list()
	if len(all) != 2 || all[0].Ref.Name != "new" || all[0].LastGood || all[0].Accepted || !all[1].LastGood || len(all[1].Errors) == 0 || !strings.Contains(all[1].Source, "a.yaml:1") {
		t.Errorf("%+v", all)
	}
	if s := w.Health.Status(); s.Invalid != 2 || len(s.InvalidNames) != 2 || !strings.Contains(s.InvalidNames[0], "colours") {
		t.Errorf("%v", s)
	}
	resp, err := w.Admin.ExportPolicies(context.WithValue(t.Context(), who{}, true), &chanceryv1.ExportPoliciesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if len(resp.GetObjects()) != 2 || !strings.Contains(string(resp.GetObjects()[0]), "colours") || !strings.Contains(string(resp.GetObjects()[1]), "principals") {
		t.Errorf("%s", resp.GetObjects())
	}
	var mesh policy.Mesh
	if err := json.Unmarshal(resp.GetMesh(), &mesh); err != nil || mesh.TrustDomains[0] != "td" || len(resp.GetWorkloads()) != 2 {
		t.Errorf("%v: %s, %s", err, resp.GetMesh(), resp.GetWorkloads())
	}
}

// TestD26LastGoodOverRestarts checks that an invalid object keeps its last valid version across a restart, and that
// objects deleted in the meantime stay deleted. If the cache of valid versions is truncated or has an unknown format,
// the invalid object denies requests and valid objects are unaffected.
func TestD26LastGoodOverRestarts(t *testing.T) {
	good := authorization("shop", "web", "ALLOW", "td/ns/shop/sa/front")
	gone := authorization("shop", "gone", "ALLOW", "td/ns/shop/sa/gone")
	first := newFixture(t, &Config{}, map[string]string{"a.yaml": gone, "b.yaml": good})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- first.Run(ctx) }()
	first.until("the first set", func(s *policy.Set) bool { return s != nil && len(s.Authorizations) == 2 })
	broken := strings.Replace(good, "principals", "colours", 1)
	first.write("b.yaml", broken)
	for deadline := time.Now().Add(30 * time.Second); first.Health.Status().Invalid != 1; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal(first.Health.Status())
		}
	}
	cancel()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(first.env.GoodFile)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("%v, %v", info, err)
	}
	for name, kept := range map[string]bool{"kept": true, "torn": false, "of another version": false} {
		t.Run(name, func(t *testing.T) {
			data, err := os.ReadFile(first.env.GoodFile)
			if err != nil {
				t.Fatal(err)
			}
			switch name {
			case "torn":
				data = data[:len(data)/2]
			case "of another version":
				data = []byte(strings.Replace(string(data), `"version":1`, `"version":9`, 1))
			}
			file := filepath.Join(t.TempDir(), "keys.json")
			if err := os.WriteFile(file+".good", data, 0o600); err != nil {
				t.Fatal(err)
			}
			// The invalid object is read while another file is still unparsable, so the first complete read comes
			// later.
			w := newFixture(t, &Config{}, map[string]string{"b.yaml": broken, "c.yaml": "{{ not yaml"}, file)
			w.run()
			for deadline := time.Now().Add(30 * time.Second); len(w.sources.failures(0)) == 0 || w.Health.Status().Objects == 0; time.Sleep(10 * time.Millisecond) {
				if time.Now().After(deadline) {
					t.Fatal("a file that is no YAML is no trouble")
				}
			}
			w.write("c.yaml", authorization("shop", "new", "ALLOW", "td/ns/shop/sa/new"))
			set := w.until("the set", func(s *policy.Set) bool { return s != nil })
			if len(set.Authorizations) != 2 || set.Authorizations[0].Ref.Name != "new" {
				t.Fatalf("%+v", set.Authorizations)
			}
			if a := set.Authorizations[1]; (a.Broken == "" && a.Action == policy.Allow) != kept {
				t.Errorf("last good %v: %+v", kept, a)
			}
		})
	}
}

// TestD26NothingBeforeAllIsRead checks that a server publishes no policies until it has parsed every file, and reports
// the file that failed.
func TestD26NothingBeforeAllIsRead(t *testing.T) {
	w := newFixture(t, &Config{}, map[string]string{"a.yaml": strictMesh, "b.yaml": "{{ not yaml"})
	w.run()
	for deadline := time.Now().Add(30 * time.Second); len(w.Health.Status().Error) == 0 || !strings.Contains(w.Health.Status().Error, "b.yaml"); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal(w.Health.Status())
		}
	}
	if set, _, _ := w.sub.Set(); set != nil || !w.Health.Status().Unread {
		t.Errorf("%+v is told, unread %t", set, w.Health.Status().Unread)
	}
	admin := context.WithValue(t.Context(), who{}, true)
	if _, err := w.Admin.ExportPolicies(admin, &chanceryv1.ExportPoliciesRequest{}); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "b.yaml") {
		t.Error(err)
	}
	w.write("b.yaml", "")
	w.until("the set", func(s *policy.Set) bool { return s != nil && s.Peer.Mode == policy.Strict })
}

// TestTwice checks that the first definition wins if two files define an object, and that the duplicate is reported.
func TestTwice(t *testing.T) {
	w := newFixture(t, &Config{}, map[string]string{"a.yaml": authorization("shop", "web", "DENY", "td/a"), "b.yaml": authorization("shop", "web", "ALLOW", "td/a")})
	w.run()
	set := w.until("the set", func(s *policy.Set) bool { return s != nil })
	if len(set.Authorizations) != 1 || set.Authorizations[0].Action != policy.Deny {
		t.Errorf("%+v", set.Authorizations)
	}
	if failure := strings.Join(w.sources.failures(0), "; "); !strings.Contains(failure, "b.yaml:1: AuthorizationPolicy shop/web is also defined at "+filepath.Join(w.dir, "a.yaml")+":1, which takes precedence") {
		t.Errorf("%q", failure)
	}
}

// TestUnauthenticatedCallersAreNotAnswered checks that the admin RPCs reject unauthenticated callers.
func TestUnauthenticatedCallersAreNotAnswered(t *testing.T) {
	w := newFixture(t, &Config{}, nil)
	if _, err := w.Admin.ListPolicies(t.Context(), &chanceryv1.ListPoliciesRequest{}); status.Code(err) != codes.PermissionDenied {
		t.Error(err)
	}
	if _, err := w.Admin.ExportPolicies(t.Context(), &chanceryv1.ExportPoliciesRequest{}); status.Code(err) != codes.PermissionDenied {
		t.Error(err)
	}
}

// TestReached checks that agents' acknowledgments and rejections are listed for each object in their policy sets.
func TestReached(t *testing.T) {
	w := newFixture(t, &Config{}, map[string]string{"a.yaml": strictMesh + authorization("shop", "web", "DENY", "td/a") + authorization("other", "x", "DENY", "td/a")})
	w.run()
	set := w.until("the set", func(s *policy.Set) bool { return s != nil })
	pod := set.Workload
	pod.Name = "web-1" // a report has the name, which a shared set lacks
	w.reportedBy(func() []meshsync.PolicyReport {
		return []meshsync.PolicyReport{
			{Agent: "a", Set: set, Acknowledged: set.Generation, Consumers: 1},
			{Agent: "b", Workload: pod, Set: set, Rejections: []*chanceryv1.PolicyRejection{{Resource: "chancery.http.deny", Why: "no such filter"}}},
			{Agent: "c"},
			{Agent: "d", Workload: pod, Failure: "4000000 bytes of policies count for it"},
		}
	})
	all, resp := w.list()
	if text := strings.Join(resp.GetTrouble(), "; "); !strings.Contains(text, "shop/web-1 of d keeps its previous policies: 4000000 bytes") {
		t.Errorf("that an agent is told nothing is no trouble: %s", text)
	}
	for i, p := range resp.GetPolicies() {
		there := all[i].Ref.Namespace != "other"
		if there != (p.GetAgents() == 2 && p.GetAcknowledged() == 1 && len(p.GetRejections()) == 1) || (!there && p.GetAgents() != 0) {
			t.Errorf("%s: %v", all[i].Ref, p)
		}
	}
	if s := w.Health.Status(); s.Rejected != 1 || !strings.Contains(strings.Join(s.Rejections, ""), "chancery.http.deny: no such filter") {
		t.Errorf("%v", s)
	}
	for _, q := range []*chanceryv1.ListPoliciesRequest{{Namespace: "other"}, {Name: "web"}} {
		resp, err := w.Admin.ListPolicies(context.WithValue(t.Context(), who{}, true), q)
		if err != nil || len(resp.GetPolicies()) != 1 {
			t.Errorf("%v: %v, %v", q, resp, err)
		}
	}
}

// TestFormer checks the report of objects that refer to a migration's old trust domain: it names up to MaxFormerUses,
// and then gives the total.
func TestFormer(t *testing.T) {
	text := strictMesh + authorization("shop", "by-principal", "ALLOW", "td/ns/a/sa/b") + authorization("shop", "by-prefix", "DENY", "td/ns/a/*") +
		authorization("shop", "of-another", "DENY", "tdx/ns/a/sa/b") + authorization("shop", "any", "DENY", "td*") +
		strings.Replace(authorization("shop", "by-domain", "DENY", "td"), "principals", "trustDomains", 1)
	w := newFixture(t, &Config{}, map[string]string{"a.yaml": text})
	w.run()
	w.until("the set", func(s *policy.Set) bool { return s != nil })
	var got []string
	for _, u := range w.Migration.Former(domain(t, "td")) {
		if u.Kind != "allows" || u.Count != 0 {
			t.Errorf("%+v", u)
		}
		got = append(got, u.Who+" "+u.Detail)
	}
	want := []string{
		"AuthorizationPolicy shop/by-domain spec.rules[0].from[0].source.trustDomains: td",
		"AuthorizationPolicy shop/by-prefix spec.rules[0].from[0].source.principals: td/ns/a/",
		"AuthorizationPolicy shop/by-principal spec.rules[0].from[0].source.principals: td/ns/a/sa/b",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for i := range 2 * MaxFormerUses {
		text += authorization("shop", "more-"+string(rune('a'+i/26))+string(rune('a'+i%26)), "DENY", "td/x")
	}
	w.write("a.yaml", text)
	w.until("all", func(s *policy.Set) bool { return len(s.Authorizations) > 2*MaxFormerUses })
	if uses := w.Migration.Former(domain(t, "td")); len(uses) != MaxFormerUses+1 || uses[MaxFormerUses].Count != 2*MaxFormerUses+3 {
		t.Errorf("%+v", uses)
	}
}

// TestMeshConfig checks that Istio's mesh config applies unless the server's config overrides it, and is reloaded when
// the file changes. A reload cannot change the root namespace.
func TestMeshConfig(t *testing.T) {
	file := filepath.Join(t.TempDir(), "mesh.yaml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const text = "rootNamespace: root\ntrustDomainAliases: [old, foreign]\npathNormalization: {normalization: MERGE_SLASHES}\n" +
		"extensionProviders:\n- {name: a, envoyExtAuthzGrpc: {service: authz.example.com, port: 9000}}\n- {name: b, envoyExtAuthzGrpc: {service: authz.example.com, port: 9000}}\n"
	write(text)
	w := newFixture(t, &Config{MeshConfig: file, Providers: []ProviderConfig{{Name: "a", Type: "agent"}}}, map[string]string{"a.yaml": strings.Replace(strictMesh, "istio-system", "root", 1)})
	w.run()
	set := w.until("the set", func(s *policy.Set) bool { return s != nil })
	if m := set.Mesh; m.RootNamespace != "root" || !slices.Equal(m.TrustDomains, []string{"td", "alias", "old"}) || m.Paths != policy.PathMerge || m.Providers["a"].Type != "agent" ||
		m.Providers["b"].Type != "grpc" || set.Peer.Mode != policy.Strict {
		t.Errorf("%+v", set)
	}
	write(strings.Replace(text, "MERGE_SLASHES", "NONE", 1))
	w.until("another way with paths", func(s *policy.Set) bool { return s.Mesh.Paths == policy.PathNone })
	// A manually federated trust domain stops being an alias, even if Istio's mesh config lists it as one.
	next := *w.doc.Load()
	next.Federated = map[string]*document.FederatedDomain{"old": {}}
	w.doc.Store(&next)
	set = w.until("a domain that was an alias is foreign", func(s *policy.Set) bool { return slices.Equal(s.Mesh.TrustDomains, []string{"td", "alias"}) })
	if !slices.Equal(set.Mesh.Federated, []string{"foreign", "old"}) {
		t.Errorf("foreign are %q", set.Mesh.Federated)
	}
	for _, bad := range []string{strings.Replace(text, "root\n", "other\n", 1), "{{"} {
		write(bad)
		for deadline := time.Now().Add(30 * time.Second); len(w.sources.failures(0)) == 0; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("%q is no trouble", bad)
			}
		}
		if set, _, _ := w.sub.Set(); set.Mesh.RootNamespace != "root" || set.Mesh.Paths != policy.PathNone {
			t.Errorf("%+v", set.Mesh)
		}
	}
	p, err := Parse(&Config{Files: []string{w.dir}, MeshConfig: file}, known(t))
	if err != nil {
		t.Fatal(err)
	}
	env := w.env
	env.Metrics = prometheus.NewRegistry()
	if restarted, err := p.Open(env); err != nil || restarted.sources.mesh.root != "root" {
		t.Errorf("a restart does not use the last valid mesh config: %v", err)
	}
	env.GoodFile = filepath.Join(t.TempDir(), "good")
	if _, err := p.Open(env); err == nil || !strings.Contains(err.Error(), "policy.meshConfig: "+file) {
		t.Errorf("a first start accepts an invalid mesh config: %v", err)
	}
}

// TestMigrating checks that the CA's new trust domain is listed first, and that its former one still applies.
func TestMigrating(t *testing.T) {
	w := newFixture(t, &Config{}, nil)
	w.run()
	w.until("the set", func(s *policy.Set) bool { return s != nil })
	w.doc.Store(&document.Document{Version: 2, Domains: map[string]*document.DomainState{"td": {Domain: "new", Former: []string{"td"}}}})
	w.until("the new domain", func(s *policy.Set) bool { return slices.Equal(s.Mesh.TrustDomains, []string{"new", "td", "alias"}) })
}

// TestMetricsAreDocumented checks that docs/reference/metrics.md lists exactly the registered policy metrics.
func TestMetricsAreDocumented(t *testing.T) {
	w := newFixture(t, &Config{}, nil)
	env := w.env
	env.Linkerd = new(linkerd.Defaults())
	w.Linkerd = &LinkerdProxies{env: env, installation: new(installation)}
	w.Linkerd.ServeInbound(grpc.NewServer(), nil, nil)
	data, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	families, err := w.reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "chancery_policy_") && !strings.HasPrefix(f.GetName(), "chancery_policy_jwks_") {
			n++
			if !strings.Contains(string(data), "| `"+f.GetName()+"` |") {
				t.Errorf("%s is not there", f.GetName())
			}
		}
	}
	if in := strings.Count(string(data), "| `chancery_policy_") - strings.Count(string(data), "| `chancery_policy_jwks_"); in != n {
		t.Errorf("the page has %d metrics, the server %d", in, n)
	}
}

// TestHalfWritten checks that no policy disappears temporarily when a file is truncated and rewritten, or when an
// object moves between files.
func TestHalfWritten(t *testing.T) {
	one := authorization("shop", "one", "DENY", "td/a")
	two := authorization("shop", "two", "DENY", "td/a")
	w := newFixture(t, &Config{}, map[string]string{"a.yaml": one, "b.yaml": two})
	var step atomic.Int32
	w.sources.files.watcher = NewWatcher(FilesConfig{Paths: []string{w.dir}, Gone: w.sources.files.drop, Logger: slog.New(slog.DiscardHandler),
		Take: func(path string, data []byte) error {
			defer func() { // while the files are read
				switch {
				case step.Load() == 1 && len(data) == 0:
					step.Add(1)
					w.write("a.yaml", one+two)
					w.write("b.yaml", one)
				case step.Load() == 2 && filepath.Base(path) == "b.yaml":
					step.Add(1)
					w.write("b.yaml", "# nothing\n")
				case step.Load() == 3:
					step.Add(1)
					w.write("a.yaml", authorization("shop", "three", "DENY", "td/a")+one+two)
				}
			}()
			return w.sources.files.take(path, data)
		}})
	w.run()
	w.until("the first set", func(s *policy.Set) bool { return s != nil && len(s.Authorizations) == 2 })
	step.Store(1)
	w.write("a.yaml", "")
	w.until("the last one", func(s *policy.Set) bool {
		if len(s.Authorizations) < 2 {
			t.Errorf("a part is told: %+v", s.Authorizations)
		}
		return len(s.Authorizations) == 3
	})
}

// TestHalfWrittenMesh checks that a mesh config that is truncated and rewritten is never applied as empty.
func TestHalfWrittenMesh(t *testing.T) {
	file := filepath.Join(t.TempDir(), "mesh.yaml")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Error(err)
		}
	}
	const text = "trustDomainAliases: [old]\n"
	write(text)
	w := newFixture(t, &Config{MeshConfig: file}, nil)
	w.sources.mesh.watcher = NewWatcher(FilesConfig{Paths: []string{file}, Gone: func(string) {}, Logger: slog.New(slog.DiscardHandler), Take: func(path string, data []byte) error {
		if len(data) == 0 {
			defer write(strings.Replace(text, "old", "old, older", 1))
		}
		return w.sources.mesh.take(path, data)
	}})
	w.run()
	w.until("the set", func(s *policy.Set) bool { return s != nil })
	write("")
	w.until("the new alias", func(s *policy.Set) bool {
		if !slices.Contains(s.Mesh.TrustDomains, "old") {
			t.Errorf("a part is told: %q", s.Mesh.TrustDomains)
		}
		return slices.Contains(s.Mesh.TrustDomains, "older")
	})
}

// reportedBy sets one source for all reports and for those of problems.
func (w *fixture) reportedBy(reports func() []meshsync.PolicyReport) {
	w.Reports.SetSources(reports, reports)
}

// fakeAuthority is a leader whose document has to be polled.
type fakeAuthority struct {
	doc *atomic.Pointer[document.Document]
}

func (a fakeAuthority) Document() *document.Document  { return a.doc.Load() }
func (a fakeAuthority) NextDocument() <-chan struct{} { return nil }
func (a fakeAuthority) IsLeader() bool                { return true }

func (a fakeAuthority) Bundle() (*trust.Bundle, error) { return nil, errors.New("no roots") }

type namedPods []policy.Workload

func (p namedPods) Pods() []policy.Workload { return p }
