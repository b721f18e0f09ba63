package policyserver

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

func TestGapsAtAGateway(t *testing.T) {
	const (
		named      = gateway.NameLabel + "=public"
		terminates = gateway.HTTPSLabel + "=8443"
	)
	rule := func(action, rule string) string {
		return istioObject("AuthorizationPolicy", "a", "action: "+action+", rules: [{"+rule+"}]")
	}
	remote := rule("ALLOW", "from: [{source: {remoteIpBlocks: [10.0.0.0/8]}}]")
	tokens := istioObject("RequestAuthentication", "a", "")
	strict := "\n---\n" + istioObject("PeerAuthentication", "a", "mtls: {mode: STRICT}")
	// The pod has HTTPS on port 8443, and TCP on port 9000.
	for name, x := range map[string]struct{ manifest, labels, open, closed string }{
		"undeclared":     {manifest: remote, labels: named, open: "trusts no X-Forwarded-For"},
		"as a condition": {rule("DENY", "when: [{key: remote.ip, values: [10.0.0.1]}]"), named, "trusts no", ""},
		"declared":       {manifest: remote, labels: named + "," + gateway.ProxiesLabel + "=0"},
		"misdeclared":    {manifest: remote, labels: gateway.ProxiesLabel + "=two", open: `is "two"`},
		"open sidecar":   {manifest: remote, labels: "app=web", open: "can choose its address"},
		"strict sidecar": {manifest: remote + strict, labels: "app=web"},

		"tokens":            {manifest: tokens, labels: named, open: "no HTTP on port 8443"},
		"terminated tokens": {manifest: tokens, labels: terminates},
		"sidecar's tokens":  {manifest: tokens, labels: "app=web"},
		"ALLOW":             {rule("ALLOW", "to: [{operation: {paths: [/]}}]"), named, "", "8443, so a rule"},
		"DENY":              {rule("DENY", "to: [{operation: {paths: [/]}}]"), terminates, "", "9000, so it ignores"},
		"limited":           {rule("DENY", `to: [{operation: {paths: [/], ports: ["8443"]}}]`), terminates, "", ""},
		"excepted":          {rule("DENY", `to: [{operation: {paths: [/], notPorts: ["9000"]}}]`), terminates, "", ""},
		"no HTTP field":     {rule("DENY", `to: [{operation: {ports: ["8443"]}}]`), named, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, &Config{}, map[string]string{"a.yaml": x.manifest})
			watch := podwatch.New(podwatch.Config{Logger: slog.New(slog.DiscardHandler)})
			w.Coverage.Observe(Surroundings{
				Pods: map[string]*podwatch.Watch{"c": watch},
				NonHTTPPorts: func(_, _, pod string) map[uint16]policy.Protocol {
					ports := map[uint16]policy.Protocol{8443: policy.ProtocolOpaque, 9000: policy.ProtocolOpaque}
					if pod == "p" {
						ports[8443] = policy.ProtocolTLS
					}
					return ports
				},
			})
			all, err := labels.ConvertSelectorToLabelsMap(x.labels + ",chancery.dev/capture=node")
			if err != nil {
				t.Fatal(err)
			}
			watch.Put(watch.Record(&corev1.Pod{
				Status:     corev1.PodStatus{PodIP: "10.0.0.1"},
				ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "p", Labels: all},
			}))
			w.run()
			w.until("the first set", func(s *policy.Set) bool { return s != nil })
			open, closed := w.Coverage.Gaps()
			notices := w.Coverage.Notifier()("c", "a", "p")
			has := func(got []string, want string) bool {
				return (len(got) == 0) == (want == "") && strings.Contains(fmt.Sprint(got), want)
			}
			if !has(open, x.open) || !has(closed, x.closed) || len(notices) != len(open)+len(closed) {
				t.Errorf("open: %q\nclosed: %q\nnotices: %v", open, closed, notices)
			}
		})
	}
}

func TestAGatewayHasTheOpaquePortsOfItsServersWithoutServices(t *testing.T) {
	set := &policy.Set{
		Workload: policy.Workload{Labels: map[string]string{gateway.NameLabel: "g"}},
		Ports:    []policy.PortPolicy{{Port: 8443, Protocol: policy.ProtocolTLS}},
	}
	if why := newEdgeProxy("c", set, nil).whyTokensAreUnchecked(); !strings.Contains(why, "port 8443") {
		t.Errorf("got %q", why)
	}
}
