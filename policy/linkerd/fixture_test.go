package linkerd_test

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

const local = ".serviceaccount.identity.linkerd.cluster.local"

// client is a caller. One without dns, id and tls speaks plaintext.
type client struct {
	address, dns, id string
	tls              bool
}

// forms returns the ways in which a local account can appear: with Linkerd's certificate, an SVID, or both names.
func forms(address, namespace, account string) []client {
	dns := account + "." + namespace + local
	id := "spiffe://cluster.local/ns/" + namespace + "/sa/" + account
	return []client{{address: address, dns: dns}, {address: address, id: id}, {address: address, dns: dns, id: id}}
}

var clients = map[string][]client{
	"M": forms("10.1.0.5", "viz", "prom"),
	"W": forms("10.1.0.6", "emoji", "web"),
	"U": {{address: "10.1.0.7"}},
	"X": {{address: "8.8.8.8"}},
	"T": {{address: "10.1.0.8", tls: true}},
	"S": {{address: "10.1.0.9", id: "spiffe://root.test/vm1"}},
	"G": {{address: "10.9.0.1", dns: "gw.mc.serviceaccount.identity.linkerd.west.example.com"}},
	"L": {{address: "127.0.0.1"}},
	// Near misses.
	"suffix":   {{address: "10.1.0.5", dns: "viz" + local}},
	"notemoji": forms("10.1.0.6", "notemoji", "web"),
	"vm10":     {{address: "10.1.0.9", id: "spiffe://root.test/vm10"}},
	"path":     {{address: "10.1.0.9", id: "spiffe://root.test/gw.west.example.com"}},
	"foreign":  {{address: "10.1.0.9", id: "spiffe://root.test/ns/emoji/sa/web"}},
}

func (c client) peer(t *testing.T) policy.Peer {
	p := policy.Peer{Source: netip.MustParseAddr(c.address), DNS: c.dns, TLS: c.tls}
	if c.id != "" {
		var err error
		p.ID, err = trust.ParseID(c.id)
		if err != nil {
			t.Fatal(err)
		}
	}
	return p
}

// podScenario is a pod and the objects around it.
type podScenario struct {
	*testing.T
	envoys   []*proxy
	parser   parse.Parser
	attacher *attach.Attacher
	workload policy.Workload
	followed *attach.Subscription
	port     uint16
	request  string // METHOD PATH [NAME:VALUE...], or "" for a TCP connection
}

const webPod = `{metadata: {}, spec: {containers: [{ports: [{name: http, containerPort: 8080}]}]}}`

func newPodScenario(t *testing.T, envoys []*proxy, config linkerd.Config) *podScenario {
	settings, err := config.Settings()
	if err != nil {
		t.Fatal(err)
	}
	w := &podScenario{T: t, envoys: envoys, parser: parse.Parser{DefaultNamespace: "emoji", Linkerd: &settings}}
	w.attacher = attach.NewResolving(w.parser.Resolver(), policy.Mesh{TrustDomains: []string{"cluster.local"}})
	w.workload = policy.Workload{
		Namespace: "emoji", Name: "web-0", ServiceAccount: "web", Labels: map[string]string{"app": "web"},
	}
	w.port = 8080
	w.request = "GET /"
	w.pod(webPod)
	return w
}

// pod replaces the pod's manifest.
func (w *podScenario) pod(manifest string) {
	w.Helper()
	data, err := yaml.YAMLToJSON([]byte(manifest))
	if err == nil {
		w.workload.Pod, err = workloads.DescribePod(data)
	}
	if err != nil {
		w.Fatal(err)
	}
	w.follow()
}

func (w *podScenario) annotate(key, value string) {
	w.pod(strings.Replace(webPod, "{}", fmt.Sprintf("{annotations: {config.linkerd.io/%s: %q}}", key, value), 1))
}

func (w *podScenario) follow() {
	w.followed = w.attacher.Subscribe(w.workload)
	w.Cleanup(w.followed.Close)
}

// put adds objects, valid or not, and returns the last.
func (w *podScenario) put(documents ...string) (last policy.Object) {
	w.Helper()
	for _, d := range documents {
		objects, err := w.parser.ParseYAML([]byte(d), "test")
		if err != nil || len(objects) != 1 {
			w.Fatalf("%s: %d objects, %v", d, len(objects), err)
		}
		last = objects[0]
		w.attacher.Put("test", last)
	}
	return last
}

// apply adds objects that must be valid, and returns the last one's reference.
func (w *podScenario) apply(documents ...string) (last policy.Ref) {
	w.Helper()
	for _, d := range documents {
		o := w.put(d)
		if last = o.Ref; len(o.Errors) > 0 {
			w.Fatalf("%s: %v", d, o.Errors)
		}
	}
	return last
}

// emits asserts that a change wakes the pod's watchers.
func (w *podScenario) emits(change func()) {
	w.Helper()
	_, _, changed := w.followed.Set()
	change()
	select {
	case <-changed:
	default:
		w.Error("watchers were not told of the change")
	}
}

func (w *podScenario) status(ref policy.Ref) policy.Status {
	w.Helper()
	s, ok := w.attacher.Status(ref, nil)
	if !ok {
		w.Fatalf("%s has no status", ref)
	}
	return s
}

func (w *podScenario) mentions(problems []policy.Problem, text string) {
	w.Helper()
	if !strings.Contains(fmt.Sprint(problems), text) {
		w.Errorf("problems are %v; want one with %q", problems, text)
	}
}

func (w *podScenario) at(port uint16) *podScenario { x := *w; x.port = port; return &x }

func (w *podScenario) sending(request string) *podScenario { x := *w; x.request = request; return &x }

// effective returns the set as an agent receives it.
func (w *podScenario) effective(set *policy.Set) *policy.Effective {
	w.Helper()
	data, err := set.Encode()
	if err == nil {
		set, err = policy.DecodeSet(data)
	}
	if err != nil {
		w.Fatal(err)
	}
	e, err := policy.NewEffective(set)
	if err != nil {
		w.Fatal(err)
	}
	return e
}

func (w *podScenario) set() *policy.Set {
	set, _, _ := w.followed.Set()
	return set
}

func (w *podScenario) query(c client, as policy.Capability) policy.Query {
	q := policy.Query{Capability: as, Peer: c.peer(w.T), Destination: netip.AddrPortFrom(netip.Addr{}, w.port)}
	if words := strings.Fields(w.request); len(words) > 0 {
		q.Request = &policy.Request{Method: words[0], Path: words[1], Headers: map[string][]string{}}
		for _, h := range words[2:] {
			if name, value, _ := strings.Cut(h, ":"); name == "host" {
				q.Request.Host = value
			} else {
				q.Request.Headers[name] = append(q.Request.Headers[name], value)
			}
		}
		q.Request.Host = cmp.Or(q.Request.Host, "web")
	}
	return q
}

// expect asserts who is allowed and who is denied: by Linkerd's rules, by Decide for Envoy, and on each real Envoy.
func (w *podScenario) expect(allowed, denied string) {
	w.Helper()
	e := w.effective(w.set())
	for _, name := range strings.Fields(allowed + " " + denied) {
		want := policy.Denied
		if slices.Contains(strings.Fields(allowed), name) {
			want = policy.Allowed
		}
		for _, c := range clients[name] {
			if t := e.Explain(w.query(c, policy.Linkerd)); t.Decision.Outcome != want {
				w.Errorf("%s %v, %q on Linkerd: %s; want %s", name, c, w.request, t.Why, want)
			}
			if got := w.onEnvoy(e, c); got != want {
				w.Errorf("%s %v, %q on Envoy: %s; want %s", name, c, w.request, got, want)
			}
		}
	}
}

// onEnvoy returns Decide's outcome, having checked that each Envoy agrees.
func (w *podScenario) onEnvoy(e *policy.Effective, c client) policy.Outcome {
	w.Helper()
	q := w.query(c, "")
	d := e.Decide(q)
	for _, p := range w.envoys {
		got, details := p.ask(w.T, e, c, q)
		if got != d.Outcome {
			w.Errorf("%v, %q: %s says %s (%s), but Decide says %s", c, w.request, p.name, got, details, d.Outcome)
		}
		if d.Policy != nil && d.Policy == d.Scope.Server && got == policy.Denied && q.Request != nil &&
			!strings.Contains(details, "srv_name="+d.Scope.Server.Name+",") &&
			!strings.Contains(details, "srv_name="+d.Scope.Server.Name+"]") {
			w.Errorf("%s denies by %s; want the labels %s", p.name, details, d.Scope)
		}
	}
	return d.Outcome
}

// labels asserts that a client's decision has these metric labels.
func (w *podScenario) labels(name, want string) {
	w.Helper()
	got := w.effective(w.set()).Decide(w.query(clients[name][0], policy.Linkerd)).Scope.String()
	for label := range strings.FieldsSeq(want) {
		if !slices.Contains(strings.Split(got, ","), label) {
			w.Errorf("%s, %q: labels are %s; want %s", name, w.request, got, label)
		}
	}
}

func (w *podScenario) notFound(name string) {
	w.Helper()
	w.expect("", name)
	if d := w.effective(w.set()).Decide(w.query(clients[name][0], policy.Linkerd)); !d.Scope.NoRoute {
		w.Errorf("%s, %q: %s; want no route", name, w.request, d.Why)
	}
}

// object returns a manifest. metadata is a name, and optionally further fields.
func object(kind, metadata, spec string) string {
	version := "policy.linkerd.io/v1alpha1"
	if k, gateway := strings.CutPrefix(kind, "gateway "); gateway {
		kind = k
		version = "gateway.networking.k8s.io/v1"
	}
	return fmt.Sprintf("apiVersion: %s\nkind: %s\nmetadata: {name: %s}\nspec: {%s}\n", version, kind, metadata, spec)
}

func server(metadata, more string) string {
	return object("Server", metadata, "podSelector: {matchLabels: {app: web}}, port: 8080, "+more)
}

func ref(kind, name string) string {
	return fmt.Sprintf("{group: policy.linkerd.io, kind: %s, name: %s}", kind, name)
}

func authorize(metadata, target string, required ...string) string {
	return object("AuthorizationPolicy", metadata,
		fmt.Sprintf("targetRef: %s, requiredAuthenticationRefs: [%s]", target, strings.Join(required, ", ")))
}

func identities(metadata, list string) string {
	return object("MeshTLSAuthentication", metadata, "identities: ["+list+"]")
}

func networks(metadata, list string) string {
	return object("NetworkAuthentication", metadata, "networks: ["+list+"]")
}

func route(metadata, matches string) string {
	return object("HTTPRoute", metadata, "parentRefs: ["+toSrv+"], rules: [{matches: ["+matches+"]}]")
}

var (
	srv      = server("srv", "proxyProtocol: HTTP/1")
	toSrv    = ref("Server", "srv")
	anyone   = identities("any", `"*"`)
	byAnyone = ref("MeshTLSAuthentication", "any")
	byTLS    = ref("MeshTLSAuthentication", "tls")
	byNet    = ref("NetworkAuthentication", "net")
	metrics  = route("r", "{method: GET, path: {type: Exact, value: /metrics}}")
)

const (
	byWeb       = "{kind: ServiceAccount, name: web}"
	byProm      = "{kind: ServiceAccount, name: prom, namespace: viz}"
	toNamespace = "{kind: Namespace, name: emoji}"
	everyone    = "M W U X T S G"
)
