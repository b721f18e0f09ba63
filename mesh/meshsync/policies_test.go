package meshsync

import (
	"fmt"
	"log/slog"
	"maps"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
)

// world is a policy registry backed by a real policy source.
type testRegistry struct {
	t        *testing.T
	attacher *attach.Attacher
	registry *PolicyRegistry
	log      strings.Builder
}

func newTestRegistry(t *testing.T) *testRegistry {
	w := &testRegistry{t: t, attacher: attach.New(policy.Mesh{TrustDomains: []string{"td"}}, "files")}
	w.registry = NewPolicyRegistry(PolicySource{Subscribe: func(x policy.Workload) PolicySubscription { return w.attacher.Share(x) }}, slog.New(slog.NewTextHandler(&w.log, nil)))
	return w
}

// deny returns a policy in namespace that denies the namespace peer access to workloads labeled app.
func deny(namespace, name, app, peer string) policy.Object {
	ref := policy.Ref{Kind: "AuthorizationPolicy", Namespace: namespace, Name: name}
	target := policy.Target{Namespace: namespace}
	if app != "" {
		target.Labels = map[string]string{"app": app}
	}
	return policy.Object{Ref: ref, Source: "files", Target: target, Authorization: &policy.Authorization{
		Ref: ref, Target: target, Action: policy.Deny,
		Rules: []policy.Rule{{From: []policy.Clause{{{Field: policy.FieldNamespace, Values: []policy.Value{{Type: policy.Exact, Text: peer}}}}}}},
	}}
}

func workload(key, app, name string) *chanceryv1.PolicyWorkload {
	return &chanceryv1.PolicyWorkload{Key: key, Namespace: "foo", ServiceAccount: "sa", Name: name, Labels: map[string]string{"app": app}}
}

// agent is one stream.
type agent struct {
	*PolicyStream
	t    *testing.T
	news int
}

func (w *testRegistry) open(quotaKey string) *agent {
	a := &agent{t: w.t}
	a.PolicyStream = w.registry.Open("spiffe://td/ns/foo/sa/sa", "192.0.2.1:1", quotaKey, func() { a.news++ }) // with the registry's lock
	return a
}

// told returns the policy sets sent to the agent, each as KEY=PEERS.
func (a *agent) told() string {
	a.t.Helper()
	synctest.Wait()
	var out []string
	for _, s := range a.update().GetPolicies() {
		set, err := policy.DecodeSet(s.GetSet())
		if err != nil {
			a.t.Fatal(err)
		}
		if set.Generation != s.GetGeneration() || set.Workload.Namespace != "foo" || set.Workload.Name != "" {
			a.t.Errorf("set %+v is told as generation %d", set.Workload, s.GetGeneration())
		}
		var peers []string
		for _, x := range set.Authorizations {
			peers = append(peers, x.Rules[0].From[0][0].Values[0].Text)
		}
		out = append(out, s.GetKey()+"="+strings.Join(peers, ","))
	}
	return strings.Join(out, " ")
}

func (a *agent) update() *chanceryv1.SyncUpdate {
	a.t.Helper()
	u := new(chanceryv1.SyncUpdate)
	if err := proto.Unmarshal(a.Parts().Materialize(), u); err != nil {
		a.t.Fatal(err)
	}
	return u
}

// TestD26SilenceUntilAllIsRead checks that agents receive their workloads' policies only after all sources have synced,
// and then only the changes that affect those workloads.
func TestD26SilenceUntilAllIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestRegistry(t)
		a := w.open("a")
		b := w.open("b")
		none := w.open("none")
		a.Subscribe([]*chanceryv1.PolicyWorkload{workload("1", "web", "web-1"), workload("2", "api", "")})
		b.Subscribe([]*chanceryv1.PolicyWorkload{workload("1", "api", "api-1")})
		none.Subscribe(nil)
		w.attacher.Put("files", deny("foo", "p", "web", "bad"))
		eq(t, "before all is read", a.told()+b.told(), "")
		w.attacher.Ready("files")
		eq(t, "a", a.told(), "1=bad 2=")
		eq(t, "b", b.told(), "1=")
		eq(t, "a, again", a.told(), "")
		w.attacher.Put("files", deny("foo", "q", "", "worse"))
		w.attacher.Put("files", deny("bar", "p", "", "other"))
		eq(t, "a, changed", a.told(), "1=bad,worse 2=worse")
		eq(t, "b, changed", b.told(), "1=worse")
		news := b.news
		w.attacher.Put("files", deny("foo", "p", "web", "third"))
		eq(t, "a, one", a.told(), "1=third,worse")
		eq(t, "b, untouched", b.told(), "")
		eq(t, "b is woken for nothing", b.news, news)
		// Replace the workload under an existing key, unsubscribe from one, and add a new one.
		a.Subscribe([]*chanceryv1.PolicyWorkload{workload("1", "api", "web-1"), workload("3", "web", "")})
		eq(t, "a, asked anew", a.told(), "1=worse 3=third,worse")
		eq(t, "followed", len(w.attacher.Workloads()), 3)
		eq(t, "who asks for nothing is woken", none.news, 0)
		for _, x := range []*agent{a, b, none} {
			x.Close()
		}
		a.Subscribe([]*chanceryv1.PolicyWorkload{workload("1", "api", "web-1")}) // in flight when the stream closed
		synctest.Wait()
		eq(t, "followed after all", len(w.attacher.Workloads()), 0)
		if d := w.registry; len(d.entries)+len(d.streams)+d.all+d.bytes.Used+len(d.bytes.ByKey) != 0 {
			t.Errorf("of streams that are gone there is %d, %d, %d, %d, %v", len(d.entries), len(d.streams), d.all, d.bytes.Used, d.bytes.ByKey)
		}
	})
}

// An agent receives policies only for workloads with its own identity.
func TestOwnWorkloadsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestRegistry(t)
		w.attacher.Ready("files")
		a := w.open("a")
		defer a.Close()
		others := []*chanceryv1.PolicyWorkload{workload("1", "web", "")}
		for i, change := range []func(*chanceryv1.PolicyWorkload){
			func(w *chanceryv1.PolicyWorkload) { w.Namespace = "bar" },
			func(w *chanceryv1.PolicyWorkload) { w.ServiceAccount = "other" },
			func(w *chanceryv1.PolicyWorkload) { w.ServiceAccount = "" },
		} {
			x := workload(fmt.Sprint(i+2), "web", "")
			change(x)
			others = append(others, x)
		}
		a.Subscribe(append(others[1:], others[0]))
		eq(t, "told", a.told(), "1=")
		eq(t, "followed", len(w.attacher.Workloads()), 1)
		if !strings.Contains(w.log.String(), "which is not the agent's identity") {
			t.Errorf("the log has %s", &w.log)
		}
		for _, id := range []string{"spiffe://td/other", "no id"} {
			b := w.registry.Open(id, "", "b", func() { t.Error("there is news") })
			b.Subscribe(others[:1])
			b.Close()
		}
	})
}

// Reports returns the workload status that agents report, ignoring acknowledgments of generations that were never sent.
func TestReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestRegistry(t)
		w.attacher.Put("files", deny("foo", "p", "web", "bad"))
		w.attacher.Ready("files")
		a := w.open("a")
		defer a.Close()
		say := workload("1", "web", "web-1")
		say.Acknowledged = 1 << 40
		say.Consumers = 3
		a.Subscribe([]*chanceryv1.PolicyWorkload{say})
		if all := w.registry.Reports(); len(all) != 1 || all[0].Set != nil || all[0].Acknowledged != 0 || all[0].Consumers != 3 || all[0].Workload.Name != "web-1" || all[0].Agent != "spiffe://td/ns/foo/sa/sa" {
			t.Errorf("before it is told, it is %+v", all)
		}
		synctest.Wait()
		set, err := policy.DecodeSet(a.update().GetPolicies()[0].GetSet())
		if err != nil {
			t.Fatal(err)
		}
		say = proto.CloneOf(say)
		say.Acknowledged = set.Generation
		say.Rejections = []*chanceryv1.PolicyRejection{{Generation: set.Generation, Resource: "chancery.http.deny", Consumer: "proxy", Why: "no"}}
		a.Subscribe([]*chanceryv1.PolicyWorkload{say})
		all := w.registry.Reports()
		if len(all) != 1 || all[0].Set.Generation != set.Generation || all[0].Acknowledged != set.Generation || len(all[0].Rejections) != 1 || all[0].Rejections[0].GetWhy() != "no" {
			t.Errorf("then it is %+v", all)
		}
		eq(t, "problems after a rejection", len(w.registry.Problems()), 1)
		say = proto.CloneOf(say)
		say.Rejections = nil
		a.Subscribe([]*chanceryv1.PolicyWorkload{say})
		if all := w.registry.Reports(); len(all[0].Rejections) != 0 {
			t.Errorf("what is taken is still rejected: %+v", all)
		}
		eq(t, "problems after an acknowledgment", len(w.registry.Problems()), 0)
		say.Rejections = all[0].Rejections
		a.Subscribe([]*chanceryv1.PolicyWorkload{say})
		a.Subscribe(nil)
		eq(t, "problems without subscriptions", len(w.registry.Problems()), 0)
		// A server without policies sends nothing and tracks no workloads.
		mute := NewPolicyRegistry(PolicySource{}, nil).Open("a", "", "a", func() { t.Error("there is news") })
		mute.Subscribe([]*chanceryv1.PolicyWorkload{say})
		eq(t, "parts", len(mute.Parts()), 0)
		mute.Close()
	})
}

// Replicas of a workload share the encoded policy set, although each is tracked under its own name, and unused
// encodings are freed.
func TestReplicasShareBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestRegistry(t)
		for i := range 100 {
			w.attacher.Put("files", deny("foo", fmt.Sprintf("p%03d", i), "web", "bad"))
		}
		w.attacher.Ready("files")
		var all []*agent
		for i := range 50 {
			a := w.open(fmt.Sprint(i))
			a.Subscribe([]*chanceryv1.PolicyWorkload{workload(fmt.Sprint(i), "web", fmt.Sprintf("web-%d", i))})
			all = append(all, a)
		}
		other := w.open("other")
		other.Subscribe([]*chanceryv1.PolicyWorkload{workload("1", "web2", "x")})
		synctest.Wait()
		eq(t, "followed", len(w.attacher.Workloads()), 51)
		bytes := map[*byte]int{}
		var kept []mem.BufferSlice
		for _, a := range all {
			p := a.Parts()
			kept = append(kept, p)
			bytes[&p[1].ReadOnlyData()[0]]++
		}
		if len(bytes) > 2 { // a GC cycle may have run in between
			t.Errorf("50 replicas are sent %d copies", len(bytes))
		}
		eq(t, "another workload", other.told(), "1=")
		runtime.KeepAlive(kept)
		for range 3 {
			runtime.GC()
		}
		for range 200 { // generations that are no longer sent to any agent are dropped
			w.attacher.Put("files", deny("foo", "p000", "web", fmt.Sprint("bad", w.attacher.Generation())))
			synctest.Wait()
			for _, a := range all[:2] {
				a.Parts()
			}
			runtime.GC()
		}
		if n := len(w.registry.cache); n > 2*len(w.registry.entries)+64+1 {
			t.Errorf("%d encodings are remembered", n)
		}
		for _, a := range append(all, other) {
			a.Close()
		}
	})
}

// An oversized policy set is reported instead of sent. Sets that do not fit in one message go into the next.
func TestPoliciesBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestRegistry(t)
		big := func(app string, values int) policy.Object {
			o := deny("foo", app, app, "bad")
			v := &o.Authorization.Rules[0].From[0][0].Values
			for i := range values {
				*v = append(*v, policy.Value{Type: policy.Exact, Text: fmt.Sprintf("%060d", i)})
			}
			return o
		}
		w.attacher.Put("files", big("huge", 40_000))
		w.attacher.Put("files", big("large", 20_000))
		w.attacher.Ready("files")
		a := w.open("a")
		defer a.Close()
		a.Subscribe([]*chanceryv1.PolicyWorkload{workload("1", "huge", ""), workload("2", "large", "1"), workload("3", "large", "2"), workload("4", "large", "3"), workload("5", "small", "")})
		synctest.Wait()
		messages := 0
		sets := 0
		for {
			parts := a.Parts()
			if len(parts) == 0 {
				break
			}
			if n := parts.Len(); n > syncwire.MaxBatch+1<<10 {
				t.Errorf("a message has %d bytes", n)
			}
			messages++
			sets += len(parts) / 2
		}
		eq(t, "sets", sets, 4)
		if messages < 2 {
			t.Errorf("all came in %d messages", messages)
		}
		failure := 0
		eq(t, "problems", len(w.registry.Problems()), 1)
		for _, r := range w.registry.Reports() {
			if r.Failure != "" {
				failure++
				if r.Set != nil || !strings.Contains(r.Failure, "bytes") || r.Workload.Labels["app"] != "huge" {
					t.Errorf("in trouble is %+v", r)
				}
			}
		}
		eq(t, "in trouble", failure, 1)
		if !strings.Contains(w.log.String(), "cannot send a workload's policies") {
			t.Errorf("the log has %s", &w.log)
		}
		// One quota key cannot use up the shared capacity.
		heavy := func(i int) *agent {
			var all []*chanceryv1.PolicyWorkload
			for k := range maxWorkloads {
				x := workload(fmt.Sprint(k), "small", fmt.Sprintf("pod-%d-%d", i, k))
				x.Labels["pod"] = x.Name // so that they share nothing
				for l := range maxLabels - 2 {
					x.Labels[fmt.Sprintf("%0200d", l)] = strings.Repeat("v", maxLabelValue)
				}
				all = append(all, x)
			}
			if err := CheckWorkloads(all); err != nil {
				t.Fatal(err)
			}
			b := w.open("crowded")
			b.Subscribe(all)
			return b
		}
		time.Sleep(2 * time.Minute) // warnings are rate-limited
		b := heavy(0)
		if n := w.registry.bytes.ByKey["crowded"]; n > maxKeyPolicyBytes || n < maxKeyPolicyBytes/2 {
			t.Errorf("one place has %d bytes", n)
		}
		if !strings.Contains(w.log.String(), "subscription limit reached") {
			t.Errorf("the log has %s", &w.log)
		}
		b.Close()
		eq(t, "after it is gone", w.registry.bytes.ByKey["crowded"], 0)
	})
}

// The error for an invalid request names the workload and the field.
func TestCheck(t *testing.T) {
	good := func() *chanceryv1.PolicyWorkload {
		w := workload("k", "web", "web-1")
		w.Gateway = `{"name":"gw","class":"istio","waypoint":true,"services":[{"kind":"Service","name":"web"}]}`
		return w
	}
	if err := CheckWorkloads([]*chanceryv1.PolicyWorkload{good(), workload("", "a", "b")}); err == nil {
		t.Error("an empty key is taken")
	}
	if err := CheckWorkloads([]*chanceryv1.PolicyWorkload{good()}); err != nil {
		t.Error(err)
	}
	labels := map[string]string{}
	for i := range maxLabels + 1 {
		labels[fmt.Sprint(i)] = ""
	}
	for _, c := range []struct {
		change func(*chanceryv1.PolicyWorkload)
		want   string
	}{
		{func(w *chanceryv1.PolicyWorkload) { w.Key = strings.Repeat("k", maxKey+1) }, "key"},
		{func(w *chanceryv1.PolicyWorkload) { w.Namespace = "" }, "namespace"},
		{func(w *chanceryv1.PolicyWorkload) { w.Namespace = "a/b" }, "namespace"},
		{func(w *chanceryv1.PolicyWorkload) { w.ServiceAccount = "a b" }, "service account"},
		{func(w *chanceryv1.PolicyWorkload) { w.Name = strings.Repeat("n", maxName+1) }, "name"},
		{func(w *chanceryv1.PolicyWorkload) { w.Labels = labels }, "65 labels"},
		{func(w *chanceryv1.PolicyWorkload) { w.Labels = map[string]string{"": "v"} }, "label"},
		{func(w *chanceryv1.PolicyWorkload) {
			w.Labels = map[string]string{"k": strings.Repeat("v", maxLabelValue+1)}
		}, "label"},
		{func(w *chanceryv1.PolicyWorkload) { w.Gateway = "{" }, "gateway"},
		{func(w *chanceryv1.PolicyWorkload) { w.Gateway = `{"name":"a","more":1}` }, "more"},
		{func(w *chanceryv1.PolicyWorkload) { w.Gateway = `{"class":"a"}` }, "no name"},
		{func(w *chanceryv1.PolicyWorkload) { w.Gateway = `{"name":"` + strings.Repeat("a", maxGateway) + `"}` }, "bytes"},
		{func(w *chanceryv1.PolicyWorkload) {
			w.Rejections = make([]*chanceryv1.PolicyRejection, maxRejections+1)
		}, "rejections"},
		{func(w *chanceryv1.PolicyWorkload) {
			w.Rejections = []*chanceryv1.PolicyRejection{{Why: strings.Repeat("w", maxWhy+1)}}
		}, "rejection"},
	} {
		w := good()
		c.change(w)
		err := CheckWorkloads([]*chanceryv1.PolicyWorkload{w})
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v; want it to name %s", err, c.want)
		}
	}
	if err := CheckWorkloads([]*chanceryv1.PolicyWorkload{good(), good()}); err == nil || !strings.Contains(err.Error(), "unique") {
		t.Errorf("a key twice gives %v", err)
	}
	if err := CheckWorkloads(make([]*chanceryv1.PolicyWorkload, maxWorkloads+1)); err == nil {
		t.Error("too many workloads are taken")
	}
	if got, err := parseWorkload(good()); err != nil || got.Gateway.Services[0].Name != "web" || !maps.Equal(got.Labels, good().Labels) {
		t.Errorf("read is %+v, %v", got, err)
	}
}

func eq[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
