package linkerd_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// row is a scenario around the pod emoji/web-0.
type row struct {
	name   string
	config linkerd.Config
	run    func(w *podScenario)
}

func runRows(t *testing.T, rows []row) {
	envoys := startEnvoys(t)
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) { r.run(newPodScenario(t, envoys, r.config)) })
	}
}

// TestAttachment checks Linkerd's policy attachment, in Decide and on real Envoys.
func TestAttachment(t *testing.T) { runRows(t, attachment) }

func withStatus(route, accepted string) string {
	return route + fmt.Sprintf("status: {parents: [{parentRef: %s, controllerName: linkerd.io/policy-controller, "+
		"conditions: [{type: Accepted, status: %q}]}]}\n", toSrv, accepted)
}

const probedPod = `{spec: {containers: [{ports: [{name: http, containerPort: 8080}],
  readinessProbe: {httpGet: {path: "/ready?x=1", port: http}}}]}}`

var attachment = []row{
	{name: "L1", run: func(w *podScenario) {
		w.expect(everyone+" L", "")
		w.labels("U", "srv_group= srv_kind=default srv_name=all-unauthenticated authz_kind=default "+
			"authz_name=all-unauthenticated")
	}},
	{name: "L2", run: func(w *podScenario) {
		w.annotate("default-inbound-policy", "all-authenticated")
		w.expect("M W G S L", "U X T")
	}},
	{"L3", linkerd.Config{DefaultPolicy: "cluster-unauthenticated"}, func(w *podScenario) { w.expect("M W U T S G L", "X") }},
	{"L4", linkerd.Config{DefaultPolicy: "cluster-authenticated"}, func(w *podScenario) { w.expect("M W G L", "U T X") }},
	{"L5", linkerd.Config{DefaultPolicy: "deny"}, func(w *podScenario) {
		w.expect("L", everyone)
		w.sending("").expect("L", everyone)
	}},
	{name: "L6", run: func(w *podScenario) {
		w.annotate("default-inbound-policy", "bogus") // Linkerd falls back to the cluster's default
		w.expect("L", everyone)
		if got := fmt.Sprint(w.parser.Linkerd.Warnings(&w.workload)); !strings.Contains(got, `"bogus"`) {
			w.Errorf("warnings are %s; want the annotation's value", got)
		}
	}},
	{name: "L7", run: func(w *podScenario) {
		ap := w.apply(anyone, authorize("ap", toNamespace, byAnyone))
		w.expect("U", "")
		w.mentions(w.status(ap).Warnings, "no matching Server")
		w = newPodScenario(w.T, w.envoys, linkerd.Config{NamespaceWide: true})
		w.apply(anyone, authorize("ap", toNamespace, byAnyone))
		w.expect("M", "U")
	}},
	{name: "L8", run: func(w *podScenario) {
		w.annotate("proxy-require-identity-inbound-ports", "8080")
		w.expect("M", "U")
		w.labels("M", "srv_name=all-authenticated")
		w.at(9090).expect("U", "")
		for name, want := range map[string][2]string{"deny": {"", "M U"}, "audit": {"M U", ""}} {
			w = newPodScenario(w.T, w.envoys, linkerd.Config{DefaultPolicy: name})
			w.annotate("proxy-require-identity-inbound-ports", "8080")
			w.expect(want[0], want[1])
		}
	}},
	{name: "L9", run: func(w *podScenario) {
		w.apply(srv)
		w.expect("L", everyone)
		w.labels("M", "srv_group=policy.linkerd.io srv_kind=server srv_name=srv srv_port=8080 route_name=default")
		w.at(9090).expect(everyone, "")
	}},
	{name: "L10", run: func(w *podScenario) {
		w.apply(server("srv", "accessPolicy: all-authenticated"))
		w.expect("M W G S", "U X T")
		w.labels("M", "srv_name=srv authz_kind=default authz_name=all-authenticated")
	}},
	{name: "L11", run: func(w *podScenario) {
		w.apply(server("srv", "accessPolicy: audit"), authorize("zz", toSrv, byProm))
		w.expect(everyone, "")
		w.labels("U", "authz_name=audit")
		w.labels("M", "authz_name=zz")
		for name, want := range map[string]bool{"U": true, "M": false} {
			if got := w.effective(w.set()).Explain(w.query(clients[name][0], "")).Audited; got != want {
				w.Errorf("%s is audited: %v; want %v", name, got, want)
			}
		}
	}},
	{name: "L12", run: func(w *podScenario) {
		w.apply(srv, object("MeshTLSAuthentication", "tls", "identityRefs: ["+byProm+"]"), authorize("ap", toSrv, byTLS))
		w.expect("M", "W U T S")
		w.labels("M", "authz_group=policy.linkerd.io authz_kind=authorizationpolicy authz_name=ap")
	}},
	{name: "L13", run: func(w *podScenario) {
		w.apply(srv, authorize("ap", toSrv, byWeb))
		w.expect("W", "M foreign")
	}},
	{name: "L14", run: func(w *podScenario) {
		w.apply(srv, authorize("ap", toSrv, byProm))
		w.expect("M", "W")
	}},
	{name: "L15", run: func(w *podScenario) {
		w.apply(srv, networks("net", "{cidr: 10.1.0.0/16}"), authorize("ap", toSrv, byNet))
		w.expect("M W U T S", "X G")
	}},
	{name: "L16", run: func(w *podScenario) {
		w.apply(srv, networks("net", "{cidr: 10.1.0.0/16}"), anyone, authorize("ap", toSrv, byNet, byAnyone))
		w.expect("M W", "U T G")
		w.sending("").expect("M W", "U T G")
	}},
	{name: "L17", run: func(w *podScenario) {
		w.apply(srv, networks("net", "{cidr: 10.1.0.7/32}"), anyone,
			authorize("a", toSrv, byNet), authorize("b", toSrv, byAnyone))
		w.expect("U M G", "X T")
	}},
	{name: "L18", run: func(w *podScenario) {
		w.apply(srv, authorize("ap", toSrv))
		w.expect(everyone, "")
	}},
	{name: "L19", run: func(w *podScenario) {
		ap := w.apply(srv, authorize("ap", toSrv, byTLS))
		w.expect("", everyone)
		w.mentions(w.status(ap).Unresolved, "spec.requiredAuthenticationRefs[0]: MeshTLSAuthentication")
		w.emits(func() { w.apply(identities("tls", "prom.viz"+local)) })
		w.expect("M", "W")
		if s := w.status(ap); len(s.Unresolved) > 0 || s.Attached != 1 {
			w.Errorf("status is %+v; want resolved and attached", s)
		}
	}},
	{name: "L20", run: func(w *podScenario) {
		w.apply(srv, networks("net", "{cidr: 10.0.0.0/8}"), authorize("ap", toSrv, byNet, byTLS))
		w.expect("", "U M")
	}},
	// Closing open connections is the proxy's part, which test/linkerd checks.
	{name: "L21", run: func(w *podScenario) {
		shared := w.apply(server("srv", "proxyProtocol: opaque"),
			authorize("ap", toSrv, ref("MeshTLSAuthentication", "tls, namespace: linkerd")),
			identities("tls, namespace: linkerd", "prom.viz"+local))
		w.sending("").expect("M", "W")
		w.emits(func() { w.attacher.Change("test", nil, []policy.Ref{shared}) })
		w.sending("").expect("", "M")
	}},
	{name: "L22", run: func(w *podScenario) {
		w.apply(srv, identities("tls", `"*.viz`+local+`"`), authorize("ap", toSrv, byTLS))
		w.expect("M", "W suffix")
	}},
	{name: "L23", run: func(w *podScenario) {
		w.apply(srv, object("MeshTLSAuthentication", "tls", "identityRefs: ["+toNamespace+"]"), authorize("ap", toSrv, byTLS))
		w.expect("W", "M notemoji foreign")
	}},
	{name: "L24", run: func(w *podScenario) {
		w.apply(srv, identities("tls", `"*.west.example.com"`), authorize("ap", toSrv, byTLS))
		w.expect("G", "M path")
	}},
	{name: "L25", run: func(w *podScenario) {
		w.apply(srv, identities("tls", "spiffe://root.test/vm1"), authorize("ap", toSrv, byTLS))
		w.expect("S", "vm10 M")
	}},
	{name: "L26", run: func(w *podScenario) {
		w.apply(srv, authorize("ap", toSrv, byTLS))
		for _, id := range []string{`"foo.*.example.com"`, `"**.x"`} {
			w.mentions(w.put(identities("tls", `"*", `+id)).Errors, "spec.identities[1]: invalid identity")
			w.expect("", "M G")
		}
	}},
	{name: "L27", run: func(w *podScenario) {
		w.apply(srv, object("ServerAuthorization", "saz",
			"server: {name: srv}, client: {networks: [{cidr: 0.0.0.0/0}], meshTLS: {unauthenticatedTLS: true}}"))
		w.expect("T M", "U")
		w.labels("T", "authz_kind=serverauthorization authz_name=saz")
	}},
	{name: "L28", run: func(w *podScenario) {
		w.apply(server("srv, labels: {tier: front}", ""), object("ServerAuthorization", "saz",
			"server: {selector: {matchLabels: {tier: front}}}, client: {unauthenticated: true}"))
		w.expect("U", "X")
	}},
	{name: "L29", run: func(w *podScenario) {
		w.apply(srv, networks("net", "{cidr: 10.0.0.0/8, except: [10.1.0.7]}"), authorize("ap", toSrv, byNet))
		w.expect("M", "U X")
	}},
	{name: "L30", run: func(w *podScenario) {
		w.apply(srv, object("Server", "srv2", "podSelector: {}, port: 9090"), server("srv3, namespace: other", ""),
			anyone, authorize("ap", toNamespace, byAnyone))
		w.expect("M", "U")
		w.at(9090).expect("M", "U")
		w.workload.Namespace = "other"
		w.follow()
		w.expect("", "M")
	}},
	{name: "L31", run: func(w *podScenario) {
		w.apply(srv)
		s := w.status(w.put(authorize("ap", "{kind: Namespace, name: other}")).Ref)
		w.expect("", "M U")
		if w.mentions(s.Errors, "spec.targetRef.name: cannot target another namespace"); s.Accepted {
			w.Error("the policy is accepted")
		}
	}},
	{name: "L32", run: func(w *podScenario) {
		at := func(name string, day int) string {
			return server(fmt.Sprintf("%s, creationTimestamp: '2026-01-0%dT00:00:00Z'", name, day), "")
		}
		b := w.apply(authorize("ap", ref("Server", "b"), byProm), at("a", 1), at("b", 2))
		w.expect("", "M")
		w.mentions(w.status(b).Warnings, "emoji/a selects the same port")
		w.apply(at("a", 3))
		w.expect("M", "")
		w.apply(at("a", 2))
		w.expect("", "M")
		w.labels("M", "srv_name=a")
	}},
	{name: "L33", run: func(w *podScenario) {
		w.apply(srv, withStatus(metrics, "True"), authorize("ap1", ref("HTTPRoute", "r"), byProm), authorize("ap2", toSrv, byWeb))
		w.sending("GET /metrics").expect("M W", "U")
		w.sending("GET /metrics").labels("M", "route_group=policy.linkerd.io route_kind=HTTPRoute route_name=r authz_name=ap1")
		w.sending("GET /metrics").labels("W", "authz_name=ap2")
		w.sending("GET /x").notFound("M")
		w.sending("GET /x").notFound("W")
	}},
	{name: "L34", run: func(w *podScenario) {
		w.apply(srv, metrics, anyone, authorize("ap", toSrv, byAnyone))
		w.sending("GET /metrics").expect("M", "U")
		w.sending("GET /metrics").labels("M", "route_name=r authz_name=ap")
	}},
	{name: "L35", run: func(w *podScenario) {
		w.pod(probedPod)
		w.apply(srv, metrics)
		w.sending("GET /ready").notFound("U")
	}},
	{name: "L36", run: func(w *podScenario) {
		w.pod(probedPod)
		w.apply(srv)
		w.sending("GET /ready").expect("X", "")
		w.sending("GET /ready?x=1").labels("X", "route_name=probe authz_kind=default authz_name=probe")
		w.sending("POST /ready").expect("", "X")
		w.sending("GET /ready/").expect("", "X")
		w.sending("").expect("", "X")
	}},
	{name: "L37", run: func(w *podScenario) {
		w.apply(srv, authorize("ap", toSrv, byProm), authorize("open", ref("HTTPRoute", "r")))
		for _, r := range []string{withStatus(metrics, "False"), strings.Replace(metrics, "name: r", "name: r, uid: a", 1)} {
			w.mentions(w.status(w.apply(r)).Warnings, "not attached")
			w.sending("GET /metrics").expect("M", "U")
			w.sending("GET /x").labels("M", "route_kind=default route_name=default authz_name=ap")
		}
	}},
	{name: "L38", run: func(w *podScenario) {
		w.apply(srv, authorize("ap", toSrv, byProm))
		for _, more := range []string{"namespace: other", "port: 8080", "sectionName: a"} {
			r := w.apply(strings.Replace(metrics, "name: srv", "name: srv, "+more, 1))
			w.mentions(w.status(r).Warnings, "ignored")
			w.sending("GET /x").expect("M", "U")
		}
	}},
	{name: "L39", run: func(w *podScenario) {
		w.pod(`{spec: {containers: [{ports: [{name: http, containerPort: 8080}]},
  {ports: [{name: http, containerPort: 9090}, {name: http, containerPort: 53, protocol: UDP}]}]}}`)
		w.apply(object("Server", "srv", "podSelector: {}, port: http"))
		w.expect("", "U")
		w.at(9090).expect("", "U")
		w.at(53).expect("U", "")
	}},
	{name: "L40", run: func(w *podScenario) {
		w.apply(srv)
		w.expect("", "U")
		w.workload.Labels = map[string]string{"app": "other"}
		w.follow()
		w.expect("U", "")
		w.emits(func() { w.apply(strings.Replace(srv, "app: web", "app: other", 1)) })
		w.emits(func() { w.apply(srv) })
		w.labels("U", "srv_kind=default")
	}},
	{name: "L41", run: func(w *podScenario) {
		w.apply(srv, metrics, authorize("ap", ref("HTTPRoute", "r"), byProm),
			object("gateway HTTPRoute", "r", "parentRefs: ["+toSrv+"], rules: [{matches: [{path: {value: /other}}]}]"))
		w.sending("GET /metrics").expect("M", "")
		w.sending("GET /other").expect("", "M")
		w.sending("GET /other").labels("M", "route_group=gateway.networking.k8s.io route_name=r")
	}},
	{name: "L42", run: func(w *podScenario) {
		ap := w.apply(srv, anyone, authorize("ap", toSrv, byAnyone))
		w.expect("M", "")
		s := w.status(w.put(identities("any", "")).Ref)
		w.expect("", "M")
		if w.mentions(w.status(ap).Unresolved, "is invalid"); s.Accepted || s.LastGood {
			w.Errorf("status is %+v; want invalid, without a fallback", s)
		}
	}},
	{name: "L43", run: func(w *podScenario) {
		w.apply(server("srv", "accessPolicy: all-unauthenticated"), metrics)
		var refs []policy.Ref
		for _, ap := range []string{
			authorize("x", ref("HTTPRoute", "r")), authorize("z", ref("HTTPRoute", "r")),
			authorize("a", toNamespace), authorize("b", toSrv),
		} {
			refs = append(refs, w.apply(ap))
		}
		for _, ap := range refs {
			w.sending("GET /metrics").expect("U", "")
			w.sending("GET /metrics").labels("U", "authz_name="+ap.Name)
			w.attacher.Change("test", nil, []policy.Ref{ap})
		}
		w.sending("GET /metrics").labels("U", "authz_name=all-unauthenticated")
	}},
}
