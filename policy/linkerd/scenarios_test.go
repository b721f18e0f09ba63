package linkerd_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/ztunnel"
	"github.com/chancery-project/chancery/policy/ztunnel/ztunneltest"
)

func TestScenarios(t *testing.T) { runRows(t, scenarios) }

func istioPolicy(name, spec string) string {
	return fmt.Sprintf("{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: %s}, spec: {%s}}",
		name, spec)
}

// routed asserts which route a request belongs to, on every enforcer, by opening that route alone.
func (w *podScenario) routed(request, name string) {
	w.Helper()
	w.apply(authorize("only", ref("HTTPRoute", name)))
	w.sending(request).expect("U", "")
	w.sending(request).labels("U", "route_name="+name)
}

const ownedPod = `{metadata: {labels: {pod-template-hash: 5d4},
  ownerReferences: [{kind: ReplicaSet, name: web-5d4, controller: true}]}}`

var scenarios = []row{
	{"extended targets", linkerd.Config{ExtendedTargets: true}, func(w *podScenario) {
		w.pod(ownedPod)
		w.apply(authorize("other", "{group: apps, kind: StatefulSet, name: web}", byProm))
		w.expect("U", "")
		w.apply(authorize("a", "{group: apps, kind: Deployment, name: web}", byProm))
		w.expect("M", "W U")
		w.apply(srv, authorize("b", byWeb, byWeb))
		w.expect("M W", "U")
		w.at(9090).expect("M W", "U")
	}},
	{"a ReplicaSet, with and without a Deployment", linkerd.Config{ExtendedTargets: true}, func(w *podScenario) {
		w.workload.Labels = map[string]string{"pod-template-hash": "5d4"}
		w.pod(ownedPod)
		w.apply(authorize("older", "{group: apps, kind: ReplicaSet, name: web-111}", byWeb))
		w.expect("U", "")
		w.apply(authorize("a", "{group: apps, kind: ReplicaSet, name: web-5d4}", byProm))
		w.expect("M", "W U")
		w.pod("{metadata: {ownerReferences: [{kind: ReplicaSet, name: web-111, controller: true}]}}")
		w.expect("W", "M U")
	}},
	{"an unresolved or invalid extended policy keeps its pods closed", linkerd.Config{ExtendedTargets: true}, func(w *podScenario) {
		w.apply(authorize("a", byWeb, byTLS))
		w.expect("", "M U")
		w.put(authorize("a", byWeb, "{kind: Pod, name: a}"))
		w.expect("", "M U")
	}},
	{name: "an invalid Server closes what it may mean", run: func(w *podScenario) {
		w.apply(authorize("ap", toSrv))
		o := w.put(server("srv", "accesPolicy: audit"))
		w.expect("L", "M")
		w.at(9090).expect("M", "")
		w.attacher.Change("test", nil, []policy.Ref{o.Ref})
		w.put(object("Server", "srv", "podSelector: {}, port: 0"))
		w.at(9090).expect("", "M")
	}},
	{name: "an invalid update of a Server or route keeps the last valid one", run: func(w *podScenario) {
		w.apply(srv, metrics, authorize("ap", toSrv, byProm))
		w.put(server("srv", "accessPolicy: foo"), route("r", "{path: {value: metrics}}"))
		w.sending("GET /metrics").expect("M", "U")
		w.sending("GET /x").notFound("M")
	}},
	{name: "requests of an invalid route do not fall to another", run: func(w *podScenario) {
		w.apply(srv, route("all", ""), authorize("open", ref("HTTPRoute", "all")))
		w.put(route("admin", "{path: {valeu: /admin}}"))
		w.sending("GET /admin").notFound("U")
	}},
	{name: "a named port of an unknown pod closes all ports", run: func(w *podScenario) {
		w.workload.Pod = nil
		w.follow()
		w.apply(object("Server", "srv", "podSelector: {}, port: http"), authorize("ap", toSrv))
		w.expect("", "M")
		if why := w.effective(w.set()).Explain(w.query(clients["M"][0], "")).Why; !strings.Contains(why, "port names") {
			w.Errorf("the reason is %q; want the unknown port names", why)
		}
	}},
	{name: "both languages must allow", run: func(w *podScenario) {
		w.apply(srv, anyone, authorize("same", toSrv, byAnyone),
			istioPolicy("same", "rules: [{to: [{operation: {methods: [GET]}}]}]"))
		e := w.effective(w.set())
		for _, c := range []struct {
			request, client string
			want            policy.Outcome
		}{{"GET /", "M", policy.Allowed}, {"GET /", "U", policy.Denied}, {"PUT /", "M", policy.Denied}} {
			if got := w.sending(c.request).onEnvoy(e, clients[c.client][1%len(clients[c.client])]); got != c.want {
				w.Errorf("%v: %s", c, got)
			}
		}
	}},
	{name: "the most specific route wins", run: func(w *podScenario) {
		w.apply(srv, route("root", ""), route("api", "{path: {value: /api/}}"),
			route("item", "{path: {type: RegularExpression, value: '/api/[0-9]+'}}"),
			route("same", "{path: {type: Exact, value: /api/8}}"),
			route("part", "{path: {value: /api/v2}}"), route("whole", "{path: {type: Exact, value: /api/v2}}"),
			route("put", "{path: {value: /api}, method: PUT}"),
			route("beta", "{path: {value: /api}, headers: [{name: X-Beta, value: 'on'}]}"),
			route("debug", "{path: {value: /api}, queryParams: [{name: debug, value: '1'}]}"),
			object("HTTPRoute", "host", "parentRefs: ["+toSrv+"], hostnames: ['*.example.com']"))
		for request, name := range map[string]string{
			"GET /apis": "root", "GET /api": "api", "GET /api/x": "api", "GET /api/7": "item", "PUT /api/7": "item",
			"PUT /api/x": "put", "PUT /api/x x-beta:on": "put", "GET /api/x?debug=1 x-beta:on": "beta",
			"GET /api/8": "same", "PUT /api/8 x-beta:on": "same", "GET /api/v2": "whole", "GET /api/v2/x": "part",
			"GET /api/x?a=b&debug=1": "debug",
			"GET /api/x?a=?debug=1":  "api", "GET /api/7 host:A.example.com:80": "host", "GET / host:example.com": "root",
		} {
			w.routed(request, name)
			w.apply(authorize("only", ref("HTTPRoute", map[bool]string{true: "api", false: "root"}[name == "root"])))
			w.sending(request).expect("", "U")
		}
	}},
	{name: "Envoy denies what a condition that it cannot evaluate may match", run: func(w *podScenario) {
		o := w.put(srv, route("all", ""), authorize("open", toSrv),
			route("long", "{method: POST, path: {type: RegularExpression, value: '/[^/]{40}'}}"))
		w.mentions(o.Warnings, "size limit")
		w.expect("U", "")
		if got := w.sending("POST /a").onEnvoy(w.effective(w.set()), clients["U"][0]); got != policy.Denied {
			w.Errorf("Envoy: %s; want deny", got)
		}
		w.sending("POST /a").labels("U", "route_name=all authz_name=open")
	}},
	{name: "gRPC routes", run: func(w *podScenario) {
		grpcRoute := func(name, method string) string {
			return object("gateway GRPCRoute", name, "parentRefs: ["+toSrv+"], rules: [{matches: [{method: {"+method+"}}]}]")
		}
		to := func(name string) string {
			return "{group: gateway.networking.k8s.io, kind: GRPCRoute, name: " + name + "}"
		}
		w.apply(server("srv", "proxyProtocol: gRPC"), grpcRoute("votes", "service: Votes"),
			grpcRoute("reset", "service: Votes, method: Reset"), grpcRoute("health", "method: Check"),
			authorize("a", to("votes"), byWeb), authorize("b", to("reset"), byProm), authorize("c", to("health")))
		w.sending("POST /Votes/Cast").expect("W", "M")
		w.sending("POST /Votes/Reset").expect("M", "W")
		w.sending("POST /Votes/Check").expect("W", "U")
		w.sending("POST /Health/Check").expect("U", "")
		w.sending("GET /Votes/Cast").notFound("W")
		w.mentions(w.status(w.apply(metrics)).Warnings, "uses no HTTPRoute")
	}},
	{name: "annotations name ports by number, range and name", run: func(w *podScenario) {
		w.annotate("proxy-require-identity-inbound-ports", "http, 9000-9002")
		for port, denied := range map[uint16]bool{8080: true, 9002: true, 9003: false} {
			w.at(port).expect(map[bool]string{false: "U"}[denied], map[bool]string{true: "U"}[denied])
		}
		w.annotate("proxy-require-identity-inbound-ports", "8080;9090")
		w.at(9090).expect("M", "U")
	}},
	{name: "an unrelated change wakes no watcher", run: func(w *podScenario) {
		w.apply(srv, anyone, authorize("ap", toSrv, byAnyone))
		before := w.set()
		w.apply(identities("unused", "a.b"), object("Server", "other", "podSelector: {matchLabels: {a: b}}, port: 1"))
		if w.set() != before {
			w.Error("the set was replaced")
		}
	}},
}

// ztunnel gets port policies as DENY rules, which must decide alike for random networks and accounts.
func TestGrantsAsDenials(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	outcomes := map[policy.Outcome]int{}
	for range 200 {
		w := newPodScenario(t, nil, linkerd.Config{DefaultPolicy: pick("deny", "all-unauthenticated", "cluster-authenticated")})
		w.apply(srv, anyone)
		for i := range random.IntN(4) {
			name := fmt.Sprint("n", i)
			w.apply(networks(name, pick("{cidr: 0.0.0.0/0, except: [10.1.0.0/16]}", "{cidr: 10.1.0.4/31}", "{cidr: '::/0'}",
				"{cidr: 10.0.0.0/8, except: [10.1.0.4/30]}, {cidr: 10.1.0.6}")))
			identity := pick(byWeb, byProm, byAnyone)
			network := ref("NetworkAuthentication", name)
			w.apply(authorize(name, toSrv, pick(identity, network, identity+", "+network)))
		}
		e := w.effective(w.set())
		compiled := ztunnel.Compile(e)
		for _, c := range []client{clients["M"][1], clients["W"][1], clients["U"][0], clients["X"][0], clients["L"][0]} {
			for _, port := range []uint16{8080, 9090} {
				q := w.at(port).sending("").query(c, policy.TCP)
				want := e.Decide(q).Outcome
				outcomes[want]++
				q.Capability = policy.Ztunnel
				onZtunnel, _ := ztunneltest.Decide(compiled.Authorizations, ztunneltest.Of(q))
				if e.Decide(q).Outcome != want || onZtunnel != (want == policy.Allowed) {
					t.Fatalf("%v to port %d: ztunnel allows: %v; want %s", c, port, onZtunnel, want)
				}
			}
		}
	}
	if outcomes[policy.Allowed] < 200 || outcomes[policy.Denied] < 200 {
		t.Errorf("outcomes are one-sided: %v", outcomes)
	}
}
