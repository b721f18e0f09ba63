package meshwhy

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/policy"
)

func noticeOf(r *enforcement.Restriction, e dataplane.Enforcer, s enforcement.Setup) []enforcement.Notice {
	return []enforcement.Notice{{Policy: "P", Verdict: r.Judge(e, s, true)}}
}

func TestCallsNameWhatIsNotEnforced(t *testing.T) {
	var (
		bare     = callpath.Workload{}
		injected = callpath.Workload{Proxy: callpath.Envoy, Marked: dataplane.Injected}
		istio    = callpath.Workload{Proxy: callpath.Envoy, Marked: dataplane.Istio}
		own      = callpath.Workload{Marked: dataplane.OwnEnvoy}
		ambient  = callpath.Workload{Proxy: callpath.Ztunnel}
		linkerd  = callpath.Workload{Proxy: callpath.Linkerd}
	)
	const served, inCluster = enforcement.ServesZtunnel, enforcement.InCluster
	for _, x := range []struct {
		name           string
		client, server callpath.Workload
		notices        []enforcement.Notice
		strict         bool
		external       bool
		verdict        why.Verdict
		want, never    string
	}{
		{name: "enforced", client: injected, server: injected, strict: true, verdict: why.Healthy, want: "mesh mTLS"},
		{name: "no proxy", client: injected, server: bare, notices: noticeOf(enforcement.Strict, dataplane.None, 0),
			verdict: why.Unhealthy, want: "P: not enforced for pods without a proxy"},
		{name: "Istio's policy on Linkerd", client: linkerd, server: linkerd,
			notices: noticeOf(enforcement.Authorization, dataplane.Linkerd, 0),
			verdict: why.Unhealthy, want: "enforces only Linkerd's policies"},
		{name: "a file's STRICT on Istio", client: bare, server: istio, strict: true,
			notices: noticeOf(enforcement.Strict, dataplane.Istio, 0),
			verdict: why.Unhealthy, want: "not enforced for pods with Istio's proxy", never: "closes the connection"},
		{name: "a cluster's STRICT on Istio", client: bare, server: istio, strict: true,
			notices: noticeOf(enforcement.Strict, dataplane.Istio, inCluster),
			verdict: why.Unhealthy, want: "delegated for pods with Istio's proxy"},
		{name: "another rule admits the call", client: ambient, server: ambient,
			notices: noticeOf(enforcement.HTTPAllow, dataplane.Ztunnel, served),
			verdict: why.Healthy, want: "closes traffic for pods with ztunnel"},
		{name: "Envoy to ztunnel", client: injected, server: ambient, verdict: why.Healthy, want: "cannot use mTLS with"},
		{name: "ztunnel to Envoy", client: ambient, server: injected, strict: true, verdict: why.Unhealthy,
			want: "sends plaintext to"},
		{name: "to an own Envoy", client: injected, server: own, verdict: why.Incomplete, want: "has its own Envoy",
			never: "no proxy"},
		{name: "from an own Envoy", client: own, server: injected, strict: true, verdict: why.Incomplete,
			want: "does not know", never: "no proxy"},
		{name: "no secure naming", client: bare, server: bare, verdict: why.Healthy, want: "secure naming is not enforced"},
		{name: "permissions", client: injected, external: true, verdict: why.Unhealthy, want: "denied by: only-cart"},
		{name: "permissions on ztunnel", client: ambient, external: true, verdict: why.Incomplete,
			want: "not enforced for pods with ztunnel", never: "denied by"},
		{name: "permissions on Istio", client: istio, external: true, verdict: why.Incomplete,
			want: "not enforced for pods with Istio's proxy", never: "denied by"},
	} {
		x.client.Namespace = "shop"
		x.client.Account = "web"
		x.server.Namespace = "shop"
		x.server.Name = "cart"
		x.server.Account = "cart"
		b := callpath.Backends{
			Workload: x.server, Address: "10.0.0.1", Port: 80, Count: 1, MTLS: x.server.Proxy == callpath.Envoy,
			Notices: x.notices, Delegated: x.server.Marked == dataplane.Istio,
		}
		if x.server.Proxy != callpath.None {
			b.Policies = &policy.Set{
				Workload: policy.Workload{Namespace: "shop", ServiceAccount: "cart"},
				Mesh:     policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}},
				Peer:     policy.PeerModes{Mode: map[bool]policy.Mode{true: policy.Strict, false: policy.Permissive}[x.strict]},
			}
		}
		ends, _ := ParseCall("shop/web", "cart", "")
		r := DiagnoseCall(Call{Ends: ends, Request: policy.Request{Method: "GET", Path: "/"}}, &callpath.Facts{
			Client: x.client, Found: true, Port: &mesh.Port{Number: 80}, Endpoints: 1, Ready: 1,
			Backends: []callpath.Backends{b}, External: x.external, Denials: []string{"only-cart"},
			TrustDomains: []string{"td"}, Identities: []string{"spiffe://td/ns/shop/sa/cart"},
		})
		got := fmt.Sprint(r.Checks, r.Unchecked)
		if r.Verdict != x.verdict || !strings.Contains(got, x.want) || (x.never != "" && strings.Contains(got, x.never)) {
			t.Errorf("%s: %s: %s\nwant %s with %q and without %q", x.name, r.Verdict, got, x.verdict, x.want, x.never)
		}
	}
}

// Only the replica of its agent knows that a pod has its own Envoy.
func TestAPodIsUnprotectedOnlyIfAllReplicasAgree(t *testing.T) {
	open, _ := json.Marshal(noticeOf(enforcement.Strict, dataplane.None, 0))
	for _, other := range [][]byte{open, nil} {
		var r why.Report
		Extension{}.CheckSubject(&r, []*adminv1.InspectWorkloadResponse{{Enforcement: open}, {Enforcement: other}})
		if got := slices.ContainsFunc(r.Checks, isProblem); got != (other != nil) {
			t.Errorf("if the other replica says %q, the checks are %v", other, r.Checks)
		}
	}
}

func TestATeamIsToldWhoCanRunAnAdvisedCommand(t *testing.T) {
	ends, _ := ParseCall("shop/web", "cart", "")
	for _, scoped := range []bool{false, true} {
		r := DiagnoseCall(Call{Ends: ends}, &callpath.Facts{
			Scoped: scoped, Client: callpath.Workload{Marked: dataplane.OwnEnvoy}, SourceErrors: []string{"stale"},
		}, why.Report{Subject: "pod shop/web", Verdict: why.Unhealthy})
		marked := ""
		if scoped {
			marked = " (ask a viewer or an admin: your scope cannot run that command)"
		}
		fixes := map[string]string{}
		for _, c := range r.Checks {
			fixes[c.Name] = c.Fix
		}
		for name, want := range map[string]string{
			"client":  "run `chancery policy explain --from ID --to NAMESPACE/WORKLOAD:PORT`" + marked,
			"sources": "run `chancery mesh status`" + marked,
			"pod":     "run `chancery why shop/web`",
		} {
			if fixes[name] != want {
				t.Errorf("scoped=%v: the advice for %s is %q, want %q", scoped, name, fixes[name], want)
			}
		}
	}
}
