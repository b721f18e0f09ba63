package linkerd_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

func TestComplexNamespaceClosesOnlyItself(t *testing.T) {
	w := newPodScenario(t, nil, linkerd.Config{})
	other := w.attacher.Subscribe(policy.Workload{Namespace: "bank"})
	defer other.Close()
	before, _, _ := other.Set()
	for i := range 110 {
		w.apply(object("Server", fmt.Sprint("s", i), "podSelector: {matchLabels: {app: other}}, port: 1"))
	}
	wide := w.apply(object("ServerAuthorization", "wide", "client: {unauthenticated: true}, server: {selector: "+
		"{matchExpressions: [{key: a, operator: In, values: ["+strings.Repeat("a,", 10_000)+"]}]}}"))
	w.expect("L", everyone)
	w.mentions(w.status(wide).Unresolved, "all ports are closed")
	if after, _, _ := other.Set(); after != before {
		t.Error("another namespace's set changed")
	}
	w.attacher.Change("test", nil, []policy.Ref{wide})
	w.expect(everyone, "")
}

func TestRouteBeyondALimitClosesItsServer(t *testing.T) {
	for want, spec := range map[string]string{
		"bytes; at most":   "parentRefs: [" + toSrv + "], hostnames: [" + strings.Repeat("a", 1600<<10) + "]",
		"entries; at most": "parentRefs: [" + strings.Repeat(toSrv+",", 33) + "]",
		"instructions": "parentRefs: [" + toSrv + "], rules: [{matches: [{path: {type: RegularExpression, value: '" +
			strings.Repeat("a{1000}", 500) + "'}}]}]",
	} {
		w := newPodScenario(t, nil, linkerd.Config{})
		w.apply(server("srv", "accessPolicy: all-unauthenticated"))
		w.mentions(w.put(object("HTTPRoute", "r", spec)).Errors, want)
		w.expect("", "U")
	}
}

func TestPoliciesShareAnAuthenticationsIdentities(t *testing.T) {
	w := newPodScenario(t, nil, linkerd.Config{})
	w.apply(srv, identities("tls", "a, b"), authorize("x", toSrv, byTLS), authorize("z", toSrv, byTLS))
	if grants := w.set().Port(8080).Grants; &grants[0].Names[0] != &grants[1].Names[0] {
		t.Error("each policy has a copy, so memory grows with the product of policies and identities")
	}
}

func TestZtunnelClosesAPortWhoseRoutesItCannotMatch(t *testing.T) {
	w := newPodScenario(t, nil, linkerd.Config{})
	allowed := func() bool {
		return w.effective(w.set()).Decide(w.query(clients["M"][1], policy.Ztunnel)).Outcome == policy.Allowed
	}
	if w.apply(server("srv", "accessPolicy: all-authenticated"), metrics); allowed() {
		t.Error("ztunnel admits requests that match no route")
	}
	if w.apply(route("all", "{path: {value: /}}")); !allowed() {
		t.Error("ztunnel denies although a route matches every request")
	}
}
