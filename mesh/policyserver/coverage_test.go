package policyserver

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
)

// marks has the label and annotation, as KEY=VALUE, by which each kind of pod is known.
var marks = map[string][2]string{
	"injected": {"chancery.dev/capture=node"}, "own": {"chancery.dev/proxy=envoy"},
	"istio":   {"security.istio.io/tlsMode=istio", "sidecar.istio.io/status={}"},
	"ambient": {1: "ambient.istio.io/redirection=enabled"}, "linkerd": {"linkerd.io/control-plane-ns=linkerd"},
	"bare": {}, "optedout": {"chancery.dev/inject=disabled"},
	"asking": {"chancery.dev/inject=enabled"}, "switching": {"chancery.dev/inject=enabled,istio.io/dataplane-mode=none"},
	"server": {"app.kubernetes.io/name=chancery"}, "agent": {"app.kubernetes.io/name=chancery-agent"},
	"waypoint": {"chancery.dev/proxy=waypoint,gateway.networking.k8s.io/gateway-name=wp," +
		"gateway.istio.io/managed=istio.io-mesh-controller"},
	"excluding": {"chancery.dev/capture=node", "chancery.dev/exclude-inbound-ports=80"},
}

// coveredFixture has one policy, and pods named NAMESPACE/KIND with the label app=KIND. Its ztunnels are connected.
func coveredFixture(t *testing.T, manifest string, pods ...string) *fixture {
	return surroundedFixture(t, manifest, pods, Surroundings{})
}

// surroundedFixture is coveredFixture with the Services of some Surroundings.
func surroundedFixture(t *testing.T, manifest string, pods []string, services Surroundings) *fixture {
	w := newFixture(t, &Config{}, map[string]string{"a.yaml": manifest})
	watch := podwatch.New(podwatch.Config{Logger: slog.New(slog.DiscardHandler)})
	w.Coverage.Observe(Surroundings{
		Pods:        map[string]*podwatch.Watch{"c": watch},
		Ztunnel:     func(string, string) (bool, bool) { return true, true },
		OptedIn:     func(_, namespace string) bool { return namespace == "labeled" },
		WaypointsOf: services.WaypointsOf, BackendsOf: services.BackendsOf,
	})
	for _, name := range pods {
		namespace, kind, _ := strings.Cut(name, "/")
		p := &corev1.Pod{Status: corev1.PodStatus{PodIP: "10.0.0.1"}, ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: kind, Labels: map[string]string{"app": kind}, Annotations: map[string]string{},
		}}
		for i, into := range []map[string]string{p.Labels, p.Annotations} {
			for mark := range strings.SplitSeq(marks[kind][i], ",") {
				if key, value, ok := strings.Cut(mark, "="); ok {
					into[key] = value
				}
			}
		}
		if kind == "pending" {
			p.Status.PodIP = ""
		}
		if kind == "static" {
			p.OwnerReferences = []metav1.OwnerReference{{Kind: "Node", Name: "n1"}}
		}
		watch.Put(watch.Record(p))
	}
	w.run()
	w.until("the first set", func(s *policy.Set) bool { return s != nil })
	return w
}

func (w *fixture) covered() (s coveredStatus) {
	resp, err := w.Admin.ListPolicies(context.WithValue(w.t.Context(), who{}, true), &chanceryv1.ListPoliciesRequest{})
	if err == nil {
		err = json.Unmarshal(resp.GetPolicies()[0].GetStatus(), &s)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

func istioObject(kind, namespace, spec string) string {
	return fmt.Sprintf("{apiVersion: security.istio.io/v1, kind: %s, metadata: {name: p, namespace: %s}, spec: {%s}}",
		kind, namespace, spec)
}

func TestStatusNamesTheEnforcerOfEachPod(t *testing.T) {
	const (
		strict = "mtls: {mode: STRICT}"
		get    = "rules: [{to: [{operation: {methods: [GET]}}]}]"
		server = `{apiVersion: policy.linkerd.io/v1beta3, kind: Server, metadata: {name: p, namespace: a},
 spec: {podSelector: {}, port: 80}}`
	)
	peer := func(namespace, spec string) string { return istioObject("PeerAuthentication", namespace, spec) }
	authorization := func(spec string) string { return istioObject("AuthorizationPolicy", "a", spec) }
	// In want, "!" marks a gap, which also needs a warning, a finding and a notice for `why`.
	for _, x := range []struct{ name, manifest, pods, want string }{
		{"every enforcer", peer("a", strict), "a/injected a/own a/istio a/ambient a/linkerd a/bare a/pending b/bare",
			"!notEnforced:a/istio !notEnforced:a/linkerd !notEnforced:a/bare enforced:a/ambient " +
				"unconfirmed:a/injected unconfirmed:a/own"},
		{"nothing is restricted", peer("a", "mtls: {mode: PERMISSIVE}"), "a/bare", "notEnforced:a/bare"},
		{"a STRICT port", peer("a", "selector: {matchLabels: {app: bare}}, portLevelMtls: {80: {mode: STRICT}}"),
			"a/bare", "!notEnforced:a/bare"},
		{"opted out", peer("a", strict), "a/optedout", "notEnforced:a/optedout"},
		{"opted out but selected", authorization("selector: {matchLabels: {app: optedout}}"), "a/optedout",
			"!notEnforced:a/optedout"},
		{"mesh-wide", peer("istio-system", strict), "a/ambient a/bare labeled/bare other/bare",
			"!notEnforced:a/bare,labeled/bare enforced:a/ambient notEnforced:other/bare"},
		{"opted out of Istio only", peer("a", strict), "a/switching", "!notEnforced:a/switching"},
		{"opted in by its own label", peer("istio-system", strict), "a/ambient other/asking other/bare",
			"!notEnforced:other/asking enforced:a/ambient notEnforced:other/bare"},
		{"mesh-wide without any proxy", peer("istio-system", strict), "other/bare", "!notEnforced:other/bare"},
		{"mesh-wide, and overridden wherever there is a proxy", peer("istio-system", strict) + "\n---\n" +
			peer("z", strict), "z/ambient other/bare", "notEnforced:other/bare"},
		{"never injected", peer("istio-system", strict), "kube-system/asking a/static",
			"notEnforced:a/static,kube-system/asking"},
		{"Chancery's own", peer("istio-system", strict), "a/agent a/server", "notEnforced:a/agent,a/server"},
		{"ALLOW with HTTP", authorization(get), "a/ambient", "!closes:a/ambient"},
		{"DENY with HTTP", authorization("action: DENY, " + get), "a/ambient", "!closes:a/ambient"},
		{"ALLOW by port", authorization(`rules: [{to: [{operation: {ports: ["80"]}}]}]`), "a/ambient",
			"enforced:a/ambient"},
		{"AUDIT", authorization("action: AUDIT, rules: [{}]"), "a/ambient", "notEnforced:a/ambient"},
		{"tokens", istioObject("RequestAuthentication", "a", ""), "a/ambient", "!notEnforced:a/ambient"},
		{"Linkerd's Server", server, "a/ambient a/bare", "!notEnforced:a/bare enforced:a/ambient"},
	} {
		t.Run(x.name, func(t *testing.T) {
			t.Parallel()
			w := coveredFixture(t, x.manifest, strings.Fields(x.pods)...)
			s := w.covered()
			got := []string(nil)
			open, closed := w.Coverage.Gaps()
			for _, share := range s.Enforcement {
				got = append(got, map[bool]string{true: "!"}[share.Gap()]+string(share.Outcome)+":"+
					strings.Join(share.Examples, ","))
				namespace, name, _ := strings.Cut(share.Examples[0], "/")
				notices := w.Coverage.Notifier()("c", namespace, name)
				if share.Gap() != strings.Contains(fmt.Sprint(open, closed), share.String()) ||
					share.Expected != strings.HasSuffix(share.String(), "(raises no finding)") ||
					share.Gap() != (len(notices) > 0 && notices[0].Gap()) ||
					(share.Gap() && !strings.Contains(fmt.Sprint(s.Warnings), share.Warning())) {
					t.Errorf("%s has the findings %q, notices %v and warnings %v", share, append(open, closed...),
						notices, s.Warnings)
				}
			}
			if strings.Join(got, " ") != x.want || s.Attached == 0 {
				t.Errorf("%d workloads: %s\nwant %s", s.Attached, strings.Join(got, " "), x.want)
			}
		})
	}
}

// An agent's subscription proves nothing until a proxy has taken the filters.
func TestOnlyAnEnvoyThatHasThePolicyCountsAsAnEnforcer(t *testing.T) {
	w := coveredFixture(t, istioObject("PeerAuthentication", "shop", "mtls: {mode: STRICT}"), "shop/bare", "shop/excluding")
	set := w.until("the set", func(s *policy.Set) bool { return s != nil })
	for _, x := range []struct {
		pod          string
		consumers    int
		acknowledged uint64
		want         string
	}{
		{"bare", 0, 0, "not enforced for 1 pod without a proxy"},
		{"bare", 1, set.Generation - 1, "unconfirmed for 1 workload with its own Envoy"},
		{"bare", 1, set.Generation, "enforced for 1 workload with its own Envoy"},
		{"excluding", 1, set.Generation,
			"; enforced for 1 pod with an injected Envoy (shop/excluding): except on its excluded ports"},
	} {
		w.reportedBy(func() []meshsync.PolicyReport {
			return []meshsync.PolicyReport{{
				Workload: policy.Workload{Cluster: "c", Namespace: "shop", Name: x.pod}, Set: set,
				Consumers: x.consumers, Acknowledged: x.acknowledged,
			}}
		})
		w.Coverage.surveys = enforcement.Memo[*survey]{}
		if got := w.covered().Enforcement.String(); !strings.Contains(got, x.want) {
			t.Errorf("%+v: %s", x, got)
		}
	}
}

func TestAPolicyThatClosesTrafficIsProgrammedOnlyWithAConnectedZtunnel(t *testing.T) {
	w := coveredFixture(t, istioObject("AuthorizationPolicy", "a", "rules: [{to: [{operation: {methods: [GET]}}]}]"),
		"a/ambient")
	status := w.covered().Status
	digests := map[uint64]bool{}
	for want, connected := range []bool{false, true} {
		w.Coverage.input.proxies.Ztunnel = func(string, string) (bool, bool) { return true, connected }
		w.Coverage.surveys = enforcement.Memo[*survey]{}
		if got := w.Coverage.cover([]policy.Status{status})[0].held; got != want {
			t.Errorf("connected %t: %d proxies count as having the policy", connected, got)
		}
		digests[w.Coverage.current().digest()] = true
	}
	if len(digests) != 2 {
		t.Error("the condition is not written again when the ztunnel connects")
	}
}

func TestTheConsoleIsToldOfUnprotectedPods(t *testing.T) {
	w := coveredFixture(t, istioObject("PeerAuthentication", "a", "mtls: {mode: STRICT}"), "a/bare", "a/ambient")
	w.sources.pods.naming = namedPods{{Cluster: "c", Namespace: "a", Name: "bare"}, {Cluster: "c", Namespace: "a", Name: "ambient"}}
	resp, err := w.Admin.ExportPolicies(context.WithValue(t.Context(), who{}, true),
		&chanceryv1.ExportPoliciesRequest{Query: &chanceryv1.WorkloadQuery{Search: "a/"}})
	if err != nil || len(resp.Workloads) != 2 {
		t.Fatalf("%q: %v", resp.GetWorkloads(), err)
	}
	for _, data := range resp.Workloads {
		var pod struct {
			Name        string
			Enforcement []enforcement.Notice
		}
		if err := json.Unmarshal(data, &pod); err != nil || (len(pod.Enforcement) == 1) != (pod.Name == "bare") {
			t.Errorf("%s: %v", data, err)
		}
	}
}

func TestCohortsNameThePodsOfEachShare(t *testing.T) {
	w := coveredFixture(t, istioObject("AuthorizationPolicy", "shop", ""), "shop/excluding", "shop/bare")
	resp, err := w.Admin.ListPolicies(context.WithValue(t.Context(), who{}, true),
		&chanceryv1.ListPoliciesRequest{WantCohorts: true})
	var s coveredStatus
	if err == nil {
		err = json.Unmarshal(resp.GetPolicies()[0].GetStatus(), &s)
	}
	if err != nil {
		t.Fatal(err)
	}
	var shares enforcement.Shares
	for _, v := range s.Cohorts {
		for _, name := range resp.GetCohorts().GetAll()[v.Cohort].GetWorkloads() {
			shares.Add(v.Verdict, dataplane.One(name))
		}
	}
	if len(shares) < 2 || shares.String() != s.Enforcement.String() {
		t.Errorf("the cohorts give %q; want %q", shares, s.Enforcement)
	}
}
