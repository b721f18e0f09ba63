package isolation

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

// pulseIP is the address of the heartbeat's Service.
const pulseIP = "10.0.0.99"

// heartbeat changes one object of each source in a namespace of its own.
const heartbeat = `
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: pulse, namespace: heartbeat}
spec: {host: pulse, trafficPolicy: {tls: {mode: ISTIO_MUTUAL, sni: rule-%[1]d.example}}}
---
apiVersion: v1
kind: Service
metadata: {name: pulse, namespace: heartbeat}
spec: {clusterIP: ` + pulseIP + `, ports: [{name: tcp, port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: service-%[1]d, namespace: heartbeat}
spec: {clusterIP: None, ports: [{name: http, port: 80}]}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: pulse, namespace: heartbeat}
spec: {action: DENY, rules: [{from: [{source: {namespaces: [policy-%[1]d-end]}}]}]}
---
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: pulse, namespace: heartbeat}
spec: {podSelector: {}, port: 8080}
---
apiVersion: policy.linkerd.io/v1beta3
kind: HTTPRoute
metadata: {name: pulse, namespace: heartbeat}
spec:
  parentRefs: [{group: policy.linkerd.io, kind: Server, name: pulse}]
  rules: [{matches: [{path: {type: Exact, value: /route-%[1]d-end}}]}]`

// watchers are the clients of the victims.
type watchers struct {
	*mesh
	client, onDemand, server, filters, ztunnel, port, pulse *observer
	// neighbor calls the tenants. What it gets may change, but must never harm it.
	neighbor *observer
	round    int
}

func watch(m *mesh, intrudesWDS func(proto.Message) error) *watchers {
	t := m.t
	return &watchers{
		mesh: m,
		client: observe(t, &observer{name: "web's ADS", intrudes: intrudesADS},
			followExplicit(m.Path("web.sock"), victimPorts...)),
		neighbor: observe(t, &observer{
			name: "web's ADS for the tenants", intrudes: intrudesADS, baseline: map[string]proto.Message{},
		}, followExplicit(m.Path("web.sock"), tenantPorts()...)),
		onDemand: observe(t, &observer{name: "web's on-demand ADS", intrudes: intrudesADS},
			followOnDemand(m.Path("web.sock"), "10.1.0.1")),
		server: observe(t, &observer{name: "ledger's ADS", intrudes: intrudesADS},
			followOnDemand(m.Path("ledger.sock"), "10.1.0.2", pulseIP+":80")),
		filters: observe(t, &observer{name: "ledger's ECDS"}, followECDS(m.Path("ledger.sock"))),
		ztunnel: observe(t, &observer{name: "WDS", intrudes: intrudesWDS},
			m.followWDS("east", m.token("istio-system", "ztunnel", "chancery"))),
		port:  observe(t, &observer{name: "ledger's Linkerd policy"}, m.followLinkerd("bank", "ledger")),
		pulse: observe(t, &observer{name: "the heartbeat's Linkerd policy"}, m.followLinkerd("heartbeat", "pulse")),
	}
}

func (w *watchers) victims() []*observer {
	return []*observer{w.client, w.onDemand, w.server, w.filters, w.ztunnel, w.port}
}

// settle waits until a new heartbeat has reached every client, and fails the test if the victims were affected.
func (w *watchers) settle(after string) {
	w.t.Helper()
	w.round++
	w.apply(objectsOf(fmt.Sprintf(heartbeat, w.round)))
	word := func(format string) string { return fmt.Sprintf(format, w.round) }
	err := process.Poll(waitTimeout, func() (bool, error) {
		for _, o := range append(w.victims(), w.neighbor) {
			if err := o.fault(); err != nil {
				return true, err
			}
		}
		if exited, err := w.mesh.server.Exited(); exited {
			return true, fmt.Errorf("the server exited: %v", err)
		}
		return false, errors.Join(
			w.client.has(word("rule-%d.example"), "spiffe://cluster.local/ns/bank/sa/ledger", "10.1.0.3", "192.0.2.1"),
			w.onDemand.has(append([]string{"spiffe://cluster.local/ns/bank/sa/ledger", "bank/db:5432"}, dialed...)...),
			w.onDemand.has("api.example.com", "203.0.113.1", "shared.example.com", "203.0.113.2"),
			w.server.has(word("rule-%d.example"), "10.1.0.3", "chancery.http.deny"),
			w.filters.has(append([]string{"/ns/shop/sa/web"}, filters...)...),
			w.ztunnel.has(word("service-%d.heartbeat"), word("policy-%d-end"), "waypoint.bank.svc", "ns/shop/sa/web"),
			w.port.has("/accounts", "web.shop.serviceaccount"),
			w.pulse.has(word("/route-%d-end")),
			w.neighbor.has(word("rule-%d.example")),
			w.envoyHas(word("rule-%d.example")),
		)
	})
	if err != nil {
		w.t.Fatalf("after %s: %v", after, err)
	}
}

// begin skips a test that cannot run here, and returns the seed.
func begin(t *testing.T) uint64 {
	process.SkipShort(t)
	if out, err := exec.Command("unshare", "--map-root-user", "--net", "ip", "link").CombinedOutput(); err != nil {
		testenv.Missing(t, "cannot create a network namespace: %v: %s", err, out)
	}
	return must(strconv.ParseUint(cmp.Or(os.Getenv("ISOLATION_SEED"), "1"), 10, 64))
}

func TestTenantsDoNotAffectOtherNamespaces(t *testing.T) {
	rounds := 5
	large := 1
	many := 20
	if process.Full() {
		rounds = 25
		large = 8
		many = 400
	}
	seed := begin(t)
	c := startCluster(t)
	w := watch(startMesh(c, nil, false), intrudesWDS)
	tenant := newTenant(c, seed)
	w.settle("the start")
	w.settle("the start") // the endpoints of the first clusters have arrived too
	for _, o := range w.victims() {
		o.freeze()
	}

	for round := range rounds {
		tenant.scatter()
		w.settle(fmt.Sprintf("round %d of seed %d", round, seed))
	}
	for _, template := range tenant.templates {
		if k := kindOf(template); k.custom() {
			tenant.flood(template, large, true)
			tenant.flood(template, many, false)
		}
	}
	w.settle(fmt.Sprintf("the floods of seed %d", seed))
	w.stop()
	w.start() // lists everything at once
	w.settle(fmt.Sprintf("the restart of seed %d", seed))
	w.stop()

	stats := must(w.envoyPage("/stats?filter=update_rejected"))
	if rejected := regexp.MustCompile(`.*: [1-9].*`).FindString(stats); rejected != "" {
		t.Errorf("the real Envoy rejected an update: %s", rejected)
	}
	for _, k := range kinds() {
		if !k.clusterScoped && tenant.written[k] < rounds {
			t.Errorf("the API server stored only %d objects of kind %s", tenant.written[k], k.kind)
		}
	}
}
