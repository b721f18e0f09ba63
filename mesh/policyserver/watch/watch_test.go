//go:build !noclientset

package watch

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/test/apiserver"
)

// Istio's versions and resources.
var (
	versions  = []schema.GroupVersion{{Group: istio.Group, Version: "v1"}, {Group: istio.Group, Version: "v1beta1"}}
	resources = map[string]string{
		istio.KindAuthorization: "authorizationpolicies", istio.KindPeer: "peerauthentications",
		istio.KindRequest: "requestauthentications",
	}
)

// bench holds an API server, a Reader that watches it, and the results of the Reader's callbacks.
type bench struct {
	t       *testing.T
	server  *apiserver.Server
	dynamic *dynamic.DynamicClient
	rest    *rest.Config
	reader  *Reader
	log     *lockedBuffer

	mu    sync.Mutex // guards the rest
	told  map[policy.Ref]Read
	puts  int
	whole map[string]int // number of Replace calls by kind
	upTo  map[string]uint64
}

type lockedBuffer struct {
	mu sync.Mutex // guards b
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func open(t *testing.T, s *apiserver.Server) *bench {
	t.Helper()
	b := &bench{t: t, server: s, log: new(lockedBuffer), told: map[policy.Ref]Read{}, whole: map[string]int{}, upTo: map[string]uint64{}}
	var err error
	b.rest, err = clientcmd.BuildConfigFromFlags("", s.AdminKubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	b.rest.QPS = -1
	b.dynamic, err = dynamic.NewForConfig(b.rest)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// follow starts a reader.
func (b *bench) follow(cfg *rest.Config) {
	b.t.Helper()
	client, err := rest.HTTPClientFor(cfg)
	if err != nil {
		b.t.Fatal(err)
	}
	api, err := kube.NewAPI(cfg, client)
	if err != nil {
		b.t.Fatal(err)
	}
	b.reader, err = New(Config{
		API: api, Source: "cluster east", Logger: slog.New(slog.NewTextHandler(b.log, nil)), StatusesPerSecond: 1000,
		Sink: b,
	})
	if err != nil {
		b.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		b.reader.Run(ctx)
	}()
	b.t.Cleanup(func() {
		cancel()
		<-done
		if b.t.Failed() {
			b.t.Log(b.log)
		}
	})
}

func (b *bench) get(kind, name string) (Read, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	r, ok := b.told[policy.Ref{Kind: kind, Namespace: "shop", Name: name}]
	return r, ok
}

func (b *bench) wait(what string, is func() bool) {
	b.t.Helper()
	deadline := time.Now().Add(8 * time.Minute) // bookmarks take two or three minutes
	for !is() {
		if time.Now().After(deadline) {
			b.t.Fatalf("not so in eight minutes: %s", what)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (b *bench) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

var definitions = schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}

// define installs Istio's CRDs and creates a namespace.
func (b *bench) define() {
	b.t.Helper()
	if n := b.install(func(*unstructured.Unstructured) bool { return true }); n != len(resources) {
		b.t.Fatalf("%d definitions", n)
	}
	for _, resource := range resources { // a CRD is Established shortly before it is served
		b.wait(resource+" are served", func() bool {
			_, err := b.dynamic.Resource(versions[0].WithResource(resource)).List(b.t.Context(), metav1.ListOptions{})
			return err == nil
		})
	}
	_, err := b.dynamic.Resource(schema.GroupVersionResource{Version: "v1", Resource: "namespaces"}).Create(b.t.Context(),
		&unstructured.Unstructured{Object: map[string]any{"apiVersion": "v1", "kind": "Namespace", "metadata": map[string]any{"name": "shop"}}}, metav1.CreateOptions{})
	b.must(err)
}

// install installs the CRDs from the istio.io/api module for which wanted returns true. wanted may modify them.
func (b *bench) install(wanted func(*unstructured.Unstructured) bool) (installed int) {
	b.t.Helper()
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "istio.io/api").Output()
	b.must(err)
	data, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "kubernetes", "customresourcedefinitions.gen.yaml"))
	b.must(err)
	for doc := range strings.SplitSeq(string(data), "\n---\n") {
		o := new(unstructured.Unstructured)
		b.must(yaml.Unmarshal([]byte(doc), &o.Object))
		if !strings.HasSuffix(o.GetName(), "."+istio.Group) || !wanted(o) {
			continue
		}
		_, err := b.dynamic.Resource(definitions).Create(b.t.Context(), o, metav1.CreateOptions{})
		b.must(err)
		installed++
		b.wait("the definition "+o.GetName()+" is served", func() bool {
			got, err := b.dynamic.Resource(definitions).Get(b.t.Context(), o.GetName(), metav1.GetOptions{})
			b.must(err)
			list, _, _ := unstructured.NestedSlice(got.Object, "status", "conditions")
			return strings.Contains(fmt.Sprint(list), "status:True type:Established")
		})
	}
	return installed
}

// policyOf makes an object from the YAML of its spec.
func policyOf(t *testing.T, kind, name, spec string) *unstructured.Unstructured {
	t.Helper()
	o := &unstructured.Unstructured{Object: map[string]any{"apiVersion": versions[0].String(), "kind": kind, "metadata": map[string]any{"name": name, "namespace": "shop"}}}
	var s any
	if err := yaml.Unmarshal([]byte(spec), &s); err != nil {
		t.Fatal(err)
	}
	o.Object["spec"] = s
	return o
}

func (b *bench) of(kind string) dynamic.ResourceInterface {
	return b.dynamic.Resource(versions[0].WithResource(resources[kind])).Namespace("shop")
}

func (b *bench) create(kind, name, spec string) {
	b.t.Helper()
	_, err := b.of(kind).Create(b.t.Context(), policyOf(b.t, kind, name, spec), metav1.CreateOptions{FieldValidation: "Strict"})
	b.must(err)
}

func (b *bench) change(kind, name string, change func(o *unstructured.Unstructured)) {
	b.t.Helper()
	b.wait(name+" is changed", func() bool {
		o, err := b.of(kind).Get(b.t.Context(), name, metav1.GetOptions{})
		b.must(err)
		change(o)
		_, err = b.of(kind).Update(b.t.Context(), o, metav1.UpdateOptions{})
		return err == nil
	})
}

// TestFollow checks that the reader picks up policies from a real API server once their CRDs are installed, reports
// every change, and keeps its cached policies while the API server is down.
func TestFollow(t *testing.T) {
	t.Parallel()
	b := open(t, apiserver.Start(t, ""))
	b.follow(b.rest)
	b.wait("the cluster is known to have no such definitions", func() bool { return b.reader.Synced() && len(b.reader.Absent()) == 3 })
	if failure := b.reader.Failures(0); len(failure) > 0 {
		t.Errorf("no definitions are trouble: %v", failure)
	}
	b.define()
	b.create(istio.KindAuthorization, "a", "{action: DENY, rules: [{from: [{source: {namespaces: [bad]}}]}]}")
	b.create(istio.KindPeer, "p", "{mtls: {mode: STRICT}}")
	b.create(istio.KindRequest, "r", "{jwtRules: [{issuer: 'https://i', jwksUri: 'https://i/k'}]}")
	b.wait("all are told", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return len(b.told) == 3
	})
	r, _ := b.get(istio.KindAuthorization, "a")
	if len(r.Errors) > 0 || r.Authorization == nil || r.Authorization.Action != policy.Deny || r.Authorization.Created.IsZero() || r.Resource == "" || r.Source != "cluster east" {
		t.Errorf("%+v, errors %v", r.Authorization, r.Errors)
	}
	if again := (istio.Options{}).ParseJSON(r.JSON, r.Source); len(again.Errors) > 0 || again.Authorization.Rules[0].From[0][0].Values[0].Text != "bad" {
		t.Errorf("the JSON is not that of the object: %s", r.JSON)
	}

	b.change(istio.KindAuthorization, "a", func(o *unstructured.Unstructured) {
		o.SetAnnotations(map[string]string{"istio.io/dry-run": "true", lastApplied: "{}"})
	})
	b.wait("a change of an annotation is told", func() bool {
		r, _ := b.get(istio.KindAuthorization, "a")
		return r.Authorization != nil && r.Authorization.DryRun && !strings.Contains(string(r.JSON), lastApplied)
	})
	// The CRD schema accepts this spec but the parser does not, so the policy is reported with its error.
	b.change(istio.KindAuthorization, "a", func(o *unstructured.Unstructured) {
		o.Object["spec"] = map[string]any{"rules": []any{map[string]any{"when": []any{map[string]any{"key": "nothing", "values": []any{"a"}}}}}}
	})
	b.wait("a policy that is not valid is told", func() bool {
		r, _ := b.get(istio.KindAuthorization, "a")
		return len(r.Errors) == 1 && r.Errors[0].Field == "spec.rules[0].when[0].key"
	})
	b.must(b.of(istio.KindPeer).Delete(t.Context(), "p", metav1.DeleteOptions{}))
	b.wait("one that is gone is told", func() bool {
		_, there := b.get(istio.KindPeer, "p")
		return !there
	})

	b.server.APIServer().Kill()
	b.wait("an API server that is away is told", func() bool { return len(b.reader.Failures(0)) == 3 })
	if _, there := b.get(istio.KindRequest, "r"); !there || !b.reader.Synced() {
		t.Error("what was known is not kept")
	}
	b.server.RestartAPIServer(t)
	b.create(istio.KindPeer, "q", "{}")
	b.wait("it is followed again", func() bool {
		_, there := b.get(istio.KindPeer, "q")
		return there && len(b.reader.Failures(0)) == 0
	})
	b.must(b.dynamic.Resource(definitions).Delete(t.Context(), "peerauthentications."+istio.Group, metav1.DeleteOptions{}))
	b.wait("a definition that is gone is told, with its objects", func() bool {
		_, there := b.get(istio.KindPeer, "q")
		return !there && slices.Equal(b.reader.Absent(), []string{istio.KindPeer})
	})
	b.oldVersion()
}

// oldVersion checks that policies are read, and their status is written, in a cluster that serves only v1beta1.
func (b *bench) oldVersion() {
	b.t.Helper()
	b.wait("the definition is gone", func() bool {
		_, err := b.dynamic.Resource(definitions).Get(b.t.Context(), "peerauthentications."+istio.Group, metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
	b.install(func(o *unstructured.Unstructured) bool {
		list, _, err := unstructured.NestedSlice(o.Object, "spec", "versions")
		b.must(err)
		for _, v := range list {
			v := v.(map[string]any)
			v["served"], v["storage"] = v["name"] == "v1beta1", v["name"] == "v1beta1"
		}
		b.must(unstructured.SetNestedSlice(o.Object, list, "spec", "versions"))
		return o.GetName() == "peerauthentications."+istio.Group
	})
	o := policyOf(b.t, istio.KindPeer, "old", "{mtls: {mode: STRICT}}")
	o.SetAPIVersion("security.istio.io/v1beta1")
	of := b.dynamic.Resource(versions[1].WithResource(resources[istio.KindPeer])).Namespace("shop")
	b.wait("one of v1beta1 is stored", func() bool {
		_, err := of.Create(b.t.Context(), o, metav1.CreateOptions{})
		return err == nil
	})
	b.wait("one of v1beta1 is told", func() bool {
		r, _ := b.get(istio.KindPeer, "old")
		return r.Peer != nil && r.Peer.Mode == policy.Strict && len(b.reader.Absent()) == 0
	})
	ref := policy.Ref{Kind: istio.KindPeer, Namespace: "shop", Name: "old"}
	b.must(b.reader.Write(b.t.Context(), func() []Outcome { return []Outcome{{Status: policy.Status{Ref: ref, Accepted: true}}} }))
	got, err := of.Get(b.t.Context(), "old", metav1.GetOptions{})
	b.must(err)
	if list, _, _ := unstructured.NestedSlice(got.Object, "status", "conditions"); len(list) != 3 {
		b.t.Errorf("its status is %v", got.Object["status"])
	}
}

// TestOneServer runs the tests that can share an API server.
func TestOneServer(t *testing.T) {
	s := apiserver.Start(t, "")
	open(t, s).define()
	t.Run("Status", func(t *testing.T) { testStatus(t, s) })
	t.Run("SchemaAgrees", func(t *testing.T) { testSchemaAgrees(t, s) })
	t.Run("Rights", func(t *testing.T) { testPermissions(t, s) })
	t.Run("Webhook", func(t *testing.T) { testWebhook(t, s) })
}

// testStatus checks that a policy's outcome is written to its status, that other controllers' entries are preserved,
// and that the write is neither repeated nor reported as a policy change.
func testStatus(t *testing.T, s *apiserver.Server) {
	b := open(t, s)
	b.create(istio.KindAuthorization, "a", "{action: DENY, rules: [{}]}")
	b.change(istio.KindAuthorization, "a", func(o *unstructured.Unstructured) {
		o.Object["status"] = map[string]any{
			"conditions":         []any{map[string]any{"type": "ZtunnelAccepted", "status": "True"}},
			"validationMessages": []any{map[string]any{"level": "INFO", "type": map[string]any{"code": "IST0001", "name": "Other"}}},
			"other":              "kept",
		}
		_, err := b.of(istio.KindAuthorization).UpdateStatus(t.Context(), o, metav1.UpdateOptions{})
		b.must(err)
		*o = *policyAgain(t, b, "a")
	})
	b.follow(b.rest)
	ref := policy.Ref{Kind: istio.KindAuthorization, Namespace: "shop", Name: "a"}
	made := policyAgain(t, b, "a").GetResourceVersion()
	b.wait("it is read", func() bool { return b.seen(ref) == made })
	outcome := Outcome{Status: policy.Status{Ref: ref, Accepted: true, Attached: 2, Examples: []string{"shop/web"}}, Acknowledged: 1, Agents: 1}
	asked := 0
	write := func() {
		t.Helper()
		b.must(b.reader.Write(t.Context(), func() []Outcome {
			asked++
			elsewhere := outcome
			elsewhere.Ref.Name = "in-a-file"
			return []Outcome{elsewhere, outcome}
		}))
	}
	write()
	got := b.status("a")
	b.expect(got, "ZtunnelAccepted", "True", "")
	b.expect(got, Accepted, "True", "")
	b.expect(got, Attached, "True", "selects 2 workloads, such as shop/web")
	b.expect(got, Programmed, "True", "applied by 1 of 1 connected workload")
	if got.Object["other"] != "kept" || len(got.Messages) != 1 || got.Messages[0].Type.Code != "IST0001" {
		t.Errorf("what others have in it is gone: %+v", got)
	}
	puts := b.countPuts()
	version := policyAgain(t, b, "a").GetResourceVersion()
	b.wait("the reader has seen its own change", func() bool { return b.seen(ref) == version })
	write() // the status is up to date
	write() // no comparison is needed either
	outcome.Attached = 3
	write() // a change to a count alone is deferred
	if now := policyAgain(t, b, "a").GetResourceVersion(); now != version || b.countPuts() != puts {
		t.Errorf("it was written again without need (%s, %s), or told of (%d, %d)", version, now, puts, b.countPuts())
	}
	outcome.Accepted = false
	outcome.LastGood = true
	outcome.Rejections = []string{"node-1: no"}
	outcome.Agents = 2
	outcome.Errors = []policy.Problem{{Field: "spec.rules[0]", Message: "is wrong"}}
	outcome.Warnings = []policy.Problem{{Message: "look"}}
	write()
	got = b.status("a")
	b.expect(got, Accepted, "False", "invalid; the last valid version remains in effect: spec.rules[0]: is wrong")
	b.expect(got, Programmed, "False", "applied by 1 of 2 connected workloads; rejected: node-1: no")
	if len(got.Messages) != 3 || got.Messages[1].Level != "ERROR" || got.Messages[2].Level != "WARNING" {
		t.Errorf("%+v", got.Messages)
	}
	// No status is written if the object changed after the outcomes were requested.
	err := b.reader.Write(t.Context(), func() []Outcome {
		b.change(istio.KindAuthorization, "a", func(o *unstructured.Unstructured) { o.Object["spec"] = map[string]any{"action": "ALLOW"} })
		return []Outcome{{Status: policy.Status{Ref: ref, Accepted: true}}}
	})
	if got := b.status("a"); err != nil || len(got.Messages) != 3 {
		t.Errorf("%v: %+v", err, got)
	}
}

func policyAgain(t *testing.T, b *bench, name string) *unstructured.Unstructured {
	t.Helper()
	o, err := b.of(istio.KindAuthorization).Get(t.Context(), name, metav1.GetOptions{})
	b.must(err)
	return o
}

func (b *bench) countPuts() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.puts
}

func (b *bench) seen(ref policy.Ref) string {
	for _, f := range b.reader.feeds {
		f.mu.Lock()
		e := f.known[ref]
		f.mu.Unlock()
		if e != nil {
			return e.resource
		}
	}
	return ""
}

// written is a status as stored by the API server.
type written struct {
	Object     map[string]any
	Conditions []condition `json:"conditions"`
	Messages   []message   `json:"validationMessages"`
}

func (b *bench) status(name string) (w written) {
	b.t.Helper()
	w.Object, _ = policyAgain(b.t, b, name).Object["status"].(map[string]any)
	text, err := json.Marshal(w.Object)
	b.must(err)
	b.must(json.Unmarshal(text, &w))
	return w
}

func (b *bench) expect(w written, kind, status, message string) {
	b.t.Helper()
	i := slices.IndexFunc(w.Conditions, func(c condition) bool { return c.Type == kind })
	if i < 0 || w.Conditions[i].Status != status || w.Conditions[i].Message != message || (kind != "ZtunnelAccepted" && (w.Conditions[i].ObservedGeneration != 1 || w.Conditions[i].LastTransitionTime == "")) {
		b.t.Errorf("want %s %s %q: %+v", kind, status, message, w.Conditions)
	}
}

// testSchemaAgrees checks that the parser rejects specs that a real API server rejects under Istio's CRD schemas.
func testSchemaAgrees(t *testing.T, s *apiserver.Server) {
	b := open(t, s)
	refused := 0
	for _, c := range []struct{ kind, spec string }{
		{istio.KindAuthorization, "{action: PERMIT}"},
		{istio.KindAuthorization, "{rules: [~]}"},
		{istio.KindAuthorization, "{rules: {}}"},
		{istio.KindAuthorization, "{rule: []}"},
		{istio.KindAuthorization, "{rules: [{when: [{values: [a]}]}]}"},
		{istio.KindAuthorization, "{rules: [{from: [{source: {serviceAccounts: [a/b], principals: [c]}}]}]}"},
		{istio.KindAuthorization, "{rules: [{from: [{source: {serviceAccounts: [a/b], notNamespaces: [c]}}]}]}"},
		{istio.KindAuthorization, "{rules: [{from: [{source: {principals: [1]}}]}]}"},
		{istio.KindAuthorization, "{rules: [{from: [{source: {serviceAccounts: [" + strings.Repeat("a, ", 17) + "]}}]}]}"},
		{istio.KindAuthorization, "{rules: [" + strings.Repeat("{}, ", 513) + "]}"},
		{istio.KindAuthorization, "{rules: [{to: [{operation: {ports: [80]}}]}]}"},
		{istio.KindAuthorization, "{selector: {matchLabels: {app: 'w*'}}}"},
		{istio.KindAuthorization, "{selector: {matchLabels: {'': w}}}"},
		{istio.KindAuthorization, "{selector: {matchLabels: {a: " + strings.Repeat("w", 64) + "}}}"},
		{istio.KindAuthorization, "{targetRef: {kind: Service, name: s}, selector: {matchLabels: {a: b}}}"},
		{istio.KindAuthorization, "{targetRef: {kind: Service, name: s, namespace: n}}"},
		{istio.KindAuthorization, "{targetRefs: [{kind: Service}]}"},
		{istio.KindAuthorization, "{targetRefs: [{kind: Serv_ice, name: s}]}"},
		{istio.KindAuthorization, "{targetRefs: [{kind: Service, group: __, name: s}]}"},
		{istio.KindPeer, "{mtls: {mode: BLAH}}"},
		{istio.KindPeer, "{portLevelMtls: {80: {mode: STRICT}}}"},
		{istio.KindPeer, "{selector: {matchLabels: {a: b}}, portLevelMtls: {}}"},
		{istio.KindPeer, "{selector: {matchLabels: {a: b}}, portLevelMtls: {0: {mode: STRICT}}}"},
		{istio.KindPeer, "{selector: {matchLabels: {a: b}}, portLevelMtls: {65536: {mode: STRICT}}}"},
		{istio.KindPeer, "{selector: {matchLabels: {a: b}}, portLevelMtls: {http: {mode: STRICT}}}"},
		{istio.KindRequest, "{jwtRules: [~]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: ''}]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: a, audiences: ['']}]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: a, jwksUri: 'ftp://a'}]}"},
		{istio.KindRequest, `{jwtRules: [{issuer: a, jwksUri: "hTPp\\blah"}]}`},
		{istio.KindRequest, "{jwtRules: [{issuer: a, jwksUri: 'https://a', jwks: '{}'}]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: a, fromHeaders: [{prefix: p}]}]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: a, fromParams: ['']}]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: a, outputClaimToHeaders: [{claim: c, header: ':a'}]}]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: a, timeout: apple}]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: a, timeout: 1us}]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: a, presence: MANDATORY}]}"},
		{istio.KindRequest, "{jwtRules: [{issuer: a, spaceDelimitedClaims: [" + strings.Repeat("a, ", 65) + "]}]}"},
	} {
		o := policyOf(t, c.kind, "x", c.spec)
		_, err := b.of(c.kind).Create(t.Context(), o, metav1.CreateOptions{FieldValidation: "Strict", DryRun: []string{"All"}})
		if err == nil {
			t.Errorf("the API server takes %s %.100s, so it is no case of this test", c.kind, c.spec)
			continue
		}
		refused++
		text, err := json.Marshal(o)
		b.must(err)
		if got := (istio.Options{}).ParseJSON(text, "here"); len(got.Errors) == 0 {
			t.Errorf("the reader takes %s %.100s, which the API server refuses: %v", c.kind, c.spec, err)
		}
	}
	t.Logf("%d refused by both", refused)
}

// TestNoAPIServer checks that a 404 or an empty response, such as from a load balancer in front of the API server, is
// reported as a failure and not mistaken for a cluster without policies.
func TestNoAPIServer(t *testing.T) {
	for name, answer := range map[string]http.HandlerFunc{
		"nothing is found": http.NotFound,
		"nothing is said":  func(w http.ResponseWriter, q *http.Request) { fmt.Fprint(w, "{}") },
		"no resource": func(w http.ResponseWriter, q *http.Request) {
			if q.URL.Path != "/apis" {
				http.NotFound(w, q)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, `{"kind": "APIGroupList", "groups": [{"name": "security.istio.io", "versions": [{"groupVersion": "security.istio.io/v1"}]}]}`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := httptest.NewServer(answer)
			defer s.Close()
			b := &bench{t: t, log: new(lockedBuffer), told: map[policy.Ref]Read{}, whole: map[string]int{}}
			b.follow(&rest.Config{Host: s.URL, QPS: -1})
			b.wait("it is trouble", func() bool { return len(b.reader.Failures(0)) == 3 })
			b.mu.Lock()
			defer b.mu.Unlock()
			if b.reader.Synced() || len(b.whole) > 0 || len(b.reader.Absent()) > 0 {
				t.Errorf("it is taken for a cluster without policies: %v", b.whole)
			}
		})
	}
}

// testPermissions checks that failures name the permissions that the service account lacks.
func testPermissions(t *testing.T, s *apiserver.Server) {
	b := open(t, s)
	cfg := rest.CopyConfig(b.rest)
	cfg.Impersonate.UserName = "nobody"
	b.follow(cfg)
	b.wait("the right that lacks is told", func() bool {
		failure := b.reader.Failures(0)
		return len(failure) == 3 && strings.Contains(failure[0], "cannot read authorizationpolicies from cluster east since ") && strings.Contains(failure[0], "the server's service account needs get, list and watch")
	})
	if b.reader.Synced() {
		t.Error("nothing was read, and all is known")
	}
}

// warnings collects the warnings that the API server sends to its client.
type warnings struct {
	mu  sync.Mutex // guards all
	all []string
}

func (w *warnings) HandleWarningHeader(_ int, _ string, text string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all = append(w.all, text)
}

func (w *warnings) take() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := strings.Join(w.all, "\n")
	w.all = nil
	return all
}

// testWebhook checks that an API server that calls the webhook rejects invalid policies, names the invalid fields, and
// passes on warnings.
func testWebhook(t *testing.T, s *apiserver.Server) {
	b := open(t, s)
	var warned warnings
	b.rest.WarningHandler = &warned
	var err error
	b.dynamic, err = dynamic.NewForConfig(b.rest)
	b.must(err)
	hook := httptest.NewTLSServer(&Webhook{Logger: slog.New(slog.NewTextHandler(b.log, nil)), Check: func(o policy.Object) (errors, warnings []policy.Problem) {
		if a := o.Authorization; a != nil && a.Provider == "unknown" {
			errors = append(errors, policy.Problem{Field: "spec.provider.name", Message: "no such provider"})
		}
		return errors, nil
	}})
	defer hook.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: hook.Certificate().Raw})
	fail := admissionregistrationv1.Fail
	none := admissionregistrationv1.SideEffectClassNone
	url := hook.URL + "/"
	_, err = s.Client.AdmissionregistrationV1().ValidatingWebhookConfigurations().Create(t.Context(), &admissionregistrationv1.ValidatingWebhookConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: "chancery-policy"},
		Webhooks: []admissionregistrationv1.ValidatingWebhook{{
			Name: "policy.chancery.example", AdmissionReviewVersions: []string{"v1"}, FailurePolicy: &fail, SideEffects: &none,
			ClientConfig: admissionregistrationv1.WebhookClientConfig{URL: &url, CABundle: ca},
			Rules: []admissionregistrationv1.RuleWithOperations{{
				Operations: []admissionregistrationv1.OperationType{admissionregistrationv1.OperationAll},
				Rule:       admissionregistrationv1.Rule{APIGroups: []string{istio.Group}, APIVersions: []string{"*"}, Resources: []string{"*", "*/status"}},
			}},
		}},
	}, metav1.CreateOptions{})
	b.must(err)
	bad := policyOf(t, istio.KindAuthorization, "bad", "{rules: [{when: [{key: nothing, values: [a]}], to: [{operation: {ports: ['70000']}}]}]}")
	b.wait("the API server asks", func() bool {
		_, err := b.of(istio.KindAuthorization).Create(t.Context(), bad, metav1.CreateOptions{DryRun: []string{"All"}})
		return err != nil
	})
	_, err = b.of(istio.KindAuthorization).Create(t.Context(), bad, metav1.CreateOptions{})
	status := apierrors.APIStatus(nil)
	if !errors.As(err, &status) || !apierrors.IsInvalid(err) || len(status.Status().Details.Causes) != 2 || status.Status().Details.Causes[0].Field != "spec.rules[0].to[0].operation.ports[0]" ||
		!strings.Contains(err.Error(), "AuthorizationPolicy shop/bad is invalid: spec.rules[0].to[0].operation.ports[0]: ") || !strings.Contains(err.Error(), "; spec.rules[0].when[0].key: ") {
		t.Errorf("%v", err)
	}
	_, err = b.of(istio.KindAuthorization).Create(t.Context(), policyOf(t, istio.KindAuthorization, "more", "{action: CUSTOM, provider: {name: unknown}, rules: [{}]}"), metav1.CreateOptions{})
	if err == nil || !strings.Contains(err.Error(), "spec.provider.name: no such provider") {
		t.Errorf("what Check says is not heard: %v", err)
	}
	warned.take()
	b.create(istio.KindAuthorization, "good", "{action: DENY, rules: [{to: [{operation: {methods: [GET]}}]}]}")
	if got := warned.take(); !strings.HasPrefix(got, "good: spec.rules[0]: has only HTTP fields") {
		t.Errorf("warned of %q", got)
	}
	unnamed := policyOf(t, istio.KindPeer, "", "{mtls: {mode: STRICT}}")
	unnamed.Object["metadata"] = map[string]any{"namespace": "shop", "generateName": "made-up-"}
	made, err := b.of(istio.KindPeer).Create(t.Context(), unnamed, metav1.CreateOptions{})
	if err != nil || !strings.HasPrefix(made.GetName(), "made-up-") {
		t.Errorf("a name that the API server makes up: %v", err)
	}
	o := policyAgain(t, b, "good")
	o.Object["spec"] = map[string]any{"action": "DENY"}
	if _, err := b.of(istio.KindAuthorization).Update(t.Context(), o, metav1.UpdateOptions{}); err == nil || !strings.Contains(err.Error(), "spec.rules: is missing") {
		t.Errorf("a change to what is wrong: %v", err)
	}
	o = policyAgain(t, b, "good")
	o.Object["status"] = map[string]any{"conditions": []any{map[string]any{"type": "X", "status": "True"}}}
	_, err = b.of(istio.KindAuthorization).UpdateStatus(t.Context(), o, metav1.UpdateOptions{})
	b.must(err)
	b.must(b.of(istio.KindAuthorization).Delete(t.Context(), "good", metav1.DeleteOptions{}))
	if !strings.Contains(b.log.String(), `policy="AuthorizationPolicy shop/bad" user=admin`) {
		t.Errorf("the refusal is not in the log: %s", b.log)
	}
}

// Synced reports whether every kind has synced once.
func (r *Reader) Synced() bool {
	return !slices.ContainsFunc(r.feeds, func(f *feed) bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return !f.read
	})
}

func (b *bench) Put(r Read) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.told[r.Ref] = r
	b.puts++
}

func (b *bench) Drop(ref policy.Ref) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.told, ref)
}

func (b *bench) Replace(kind string, all []Read) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.told, func(ref policy.Ref, _ Read) bool { return ref.Kind == kind })
	for _, r := range all {
		b.told[r.Ref] = r
	}
	b.whole[kind]++
}

func (b *bench) Advance(kind, version string, all bool, tell func()) {
	tell()
	n, err := strconv.ParseUint(version, 10, 64)
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case all && version == "":
		delete(b.upTo, kind)
	case err != nil:
		b.t.Errorf("%s were read up to %q", kind, version)
	case all:
		b.upTo[kind] = n
	default:
		b.upTo[kind] = max(n, b.upTo[kind])
	}
}

func (b *bench) Changed(string) {}

func (b *bench) Parse([]byte, string) (policy.Object, bool) {
	return policy.Object{}, true
}
