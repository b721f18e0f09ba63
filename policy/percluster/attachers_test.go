package percluster

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var testMesh = policy.Mesh{TrustDomains: []string{"td"}}

func parser() parse.Parser {
	settings := linkerd.Defaults()
	settings.ExtendedTargets = true
	return parse.Parser{Linkerd: &settings}
}

func open(isolated bool) *Attachers {
	return New(Config{
		Mesh: testMesh, Isolated: isolated, Resolver: func() attach.Resolver { return parser().Resolver() },
		Sources: []Source{{Name: "east", Cluster: "east"}, {Name: "west", Cluster: "west"}},
	})
}

func object(source, text string) policy.Object {
	return parser().ParseJSON(pkitest.Must(yaml.YAMLToJSON([]byte(text))), source)
}

func istio(kind, namespace, name, spec string) string {
	return fmt.Sprintf("{apiVersion: security.istio.io/v1, kind: %s, metadata: {name: %s, namespace: %s}, spec: {%s}}",
		kind, name, namespace, spec)
}

func web(cluster string) policy.Workload {
	return policy.Workload{
		Cluster: cluster, Namespace: "shop", ServiceAccount: "web", Labels: map[string]string{"app": "web"},
		Pod: &policy.Pod{},
	}
}

func setOf(s Subscription) *policy.Set {
	set, _, _ := s.Set()
	return set
}

// templates cover each kind. <A|B> is a choice.
var templates = []string{
	istio("PeerAuthentication", "<shop|istio-system>", "<a|b>", "mtls: {mode: <STRICT|PERMISSIVE|UNSET>}"),
	istio("PeerAuthentication", "shop", "<a|c>", "selector: {matchLabels: {app: web}}, mtls: {mode: <STRICT|PERMISSIVE>}, "+
		`portLevelMtls: {"<80|81>": {mode: <STRICT|PERMISSIVE>}}`),
	istio("AuthorizationPolicy", "<shop|istio-system>", "<a|b>", "action: <ALLOW|ALLOW|DENY>, rules: [{<"+
		"from: [{source: {namespaces: [x]}}]|from: [{source: {namespaces: [z]}}]|to: [{operation: {paths: [/a]}}]|"+
		"from: [{source: {requestPrincipals: ['*']}}]|from: [{source: {notRequestPrincipals: ['*']}}]>}]"),
	istio("RequestAuthentication", "shop", "<a|b>", "jwtRules: [{issuer: <i|j>, jwksUri: 'https://keys.example/'}]"),
	"{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {config.linkerd.io/default-inbound-policy: " +
		"<deny|all-unauthenticated|all-authenticated|cluster-unauthenticated>}}}",
	"{apiVersion: policy.linkerd.io/v1beta3, kind: Server, metadata: {name: <a|b>, namespace: shop}, " +
		"spec: {podSelector: {}, port: <80|81>, accessPolicy: <deny|all-unauthenticated|cluster-authenticated>}}",
	"{apiVersion: policy.linkerd.io/v1beta1, kind: ServerAuthorization, metadata: {name: <a|b>, namespace: shop}, " +
		"spec: {server: {name: <a|b>}, client: {<unauthenticated: true|meshTLS: {identities: ['*']}>, " +
		"networks: [{cidr: <0.0.0.0/0|10.1.0.0/16|192.0.2.0/24>}]}}}",
	"{apiVersion: policy.linkerd.io/v1alpha1, kind: MeshTLSAuthentication, metadata: {name: a, namespace: shop}, " +
		"spec: {identityRefs: [{kind: ServiceAccount, name: client, namespace: <x|z>}]}}",
	"{apiVersion: policy.linkerd.io/v1alpha1, kind: AuthorizationPolicy, metadata: {name: <a|b>, namespace: shop}, " +
		"spec: {targetRef: {<kind: Namespace, name: shop|kind: ServiceAccount, name: web>}, " +
		"requiredAuthenticationRefs: [{group: policy.linkerd.io, kind: MeshTLSAuthentication, name: a}]}}",
}

// admitted returns the requests that a set allows. A token counts only if the set has a rule for its issuer.
func admitted(t *testing.T, s *policy.Set) map[string]bool {
	sent, err := policy.DecodeSet(pkitest.Must(s.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	e := pkitest.Must(policy.NewEffective(sent))
	all := map[string]bool{}
	for i := range 3 * 3 * 2 * 2 * 3 {
		next := func(choices ...string) string {
			defer func() { i /= len(choices) }()
			return choices[i%len(choices)]
		}
		namespace := next("", "x", "z")
		source := next("10.1.0.1", "10.2.0.1", "192.0.2.1")
		port := next("80", "81")
		path := next("/a", "/b")
		issuer := next("", "i", "j")
		q := policy.Query{
			Destination: netip.MustParseAddrPort("10.0.0.1:" + port), Peer: policy.Peer{Source: netip.MustParseAddr(source)},
			Request: &policy.Request{Method: "GET", Path: path},
		}
		if namespace != "" {
			q.Peer.ID = pkitest.Must(trust.ParseID("spiffe://td/ns/" + namespace + "/sa/client"))
		}
		if slices.ContainsFunc(s.Requests, func(r *policy.RequestAuthentication) bool { return r.Rules[0].Issuer == issuer }) {
			q.Request.Claims = map[string]any{"iss": issuer, "sub": "s"}
		} else if issuer != "" {
			q.Request.BadToken = "unknown issuer"
		}
		if e.Decide(q).Outcome != policy.Denied {
			all[fmt.Sprintf("%q %s %s %s %q", namespace, source, port, path, issuer)] = true
		}
	}
	return all
}

// TestInvariant13NoClusterWeakensAnother compares each cluster's set with that of its objects alone, and with that of
// all objects.
func TestInvariant13NoClusterWeakensAnother(t *testing.T) {
	choice := regexp.MustCompile(`<[^>]*>`)
	inherited := 0
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		shared := open(false)
		isolated := open(true)
		objects := map[string][]policy.Object{}
		story := ""
		subscriptions := map[string][2]Subscription{}
		for _, cluster := range []string{"east", "west"} {
			subscriptions[cluster] = [2]Subscription{shared.Share(web(cluster)), isolated.Share(web(cluster))}
			shared.Ready(cluster)
			isolated.Ready(cluster)
		}
		for range 1 + r.IntN(7) {
			cluster := []string{"east", "west"}[r.IntN(2)]
			text := choice.ReplaceAllStringFunc(templates[r.IntN(len(templates))], func(s string) string {
				choices := strings.Split(s[1:len(s)-1], "|")
				return choices[r.IntN(len(choices))]
			})
			o := object(cluster, text)
			if story += "\n" + cluster + ": " + text; len(o.Errors) > 0 {
				t.Fatal(text, o.Errors)
			}
			objects[cluster] = slices.Insert(objects[cluster], 0, o) // of two with one name, the first counts
			shared.Put(cluster, o)
			isolated.Put(cluster, o)
			setOf(subscriptions[cluster][0])
		}
		before := admitted(t, setOf(shared.All().Share(web(""))))
		namesakes := slices.ContainsFunc(objects["east"], func(x policy.Object) bool {
			return slices.ContainsFunc(objects["west"], func(y policy.Object) bool { return x.Ref == y.Ref })
		})
		for cluster, s := range subscriptions {
			alone := collect.Map([]policy.Workload{web("")}, attach.NewFixed(parser().Resolver(), testMesh, objects[cluster]).Set)
			own := admitted(t, alone[0])
			now := admitted(t, setOf(s[0]))
			if got := admitted(t, setOf(s[1])); fmt.Sprint(got) != fmt.Sprint(own) {
				t.Fatalf("seed %d: isolated, %s admits\n%v\nand alone\n%v%s", seed, cluster, got, own, story)
			}
			reported := map[bool]bool{false: namesakes}
			for e := range shared.Effects() {
				reported[e.Inherited] = reported[e.Inherited] || e.Cluster == cluster
			}
			for request := range now {
				if !own[request] {
					t.Fatalf("seed %d: %s admits %s only because of the other cluster%s", seed, cluster, request, story)
				}
				if !before[request] && (len(objects[cluster]) == 0 || !reported[false]) {
					t.Fatalf("seed %d: since the upgrade, %s admits %s%s", seed, cluster, request, story)
				}
			}
			if len(now) < len(own) {
				if inherited++; !reported[true] {
					t.Fatalf("seed %d: %s inherits a restriction without a report%s", seed, cluster, story)
				}
			}
		}
	}
	if inherited < 50 {
		t.Errorf("only %d sets inherited a restriction", inherited)
	}
}

func TestOwnObjectWinsOverItsNamesake(t *testing.T) {
	for _, modes := range [][2]policy.Mode{{policy.Permissive, policy.Strict}, {policy.Strict, policy.Disable}} {
		v := open(false)
		for i, cluster := range []string{"east", "west"} {
			v.Put(cluster, object(cluster, istio("PeerAuthentication", "shop", "default", "mtls: {mode: "+string(modes[i])+"}")))
			v.Put(cluster, object(cluster, istio("AuthorizationPolicy", "shop", "d",
				"action: DENY, rules: [{to: [{operation: {paths: [/"+cluster+"]}}]}]")))
			v.Ready(cluster)
		}
		for i, cluster := range []string{"east", "west"} {
			set := setOf(v.Share(web(cluster)))
			if set.Peer.Mode != modes[i] || v.Peer(web(cluster)).Mode != modes[i] {
				t.Errorf("%s has the mode %s; want %s", cluster, set.Peer.Mode, modes[i])
			}
			// Only east's denial used to apply, so west keeps it beside its own, and east gets none from west.
			if len(set.Authorizations) != i+1 || set.Authorizations[0].Ref.Name != "d" ||
				(i == 1 && set.Authorizations[1].Ref.Name != "d"+OtherCluster) {
				t.Errorf("%s has the policies %v", cluster, set.Authorizations)
			}
		}
		if n := len(v.Statuses(nil)); n != 4 {
			t.Errorf("%d statuses for 4 objects", n)
		}
	}
}

func TestLostClusterDelaysOnlyItsOwnSets(t *testing.T) {
	denial := object("west", istio("AuthorizationPolicy", "shop", "stored", "action: DENY, rules: [{}]"))
	for _, isolated := range []bool{false, true} {
		v := open(isolated)
		east := v.Share(web("east"))
		west := v.Share(web("west"))
		machine := v.Share(web(""))
		woken := 0
		machine.OnChange(func() { woken++ })
		v.Put("west", denial)
		if v.Ready("east"); (setOf(east) != nil) != isolated {
			t.Fatalf("isolated %t: east has the set %v before west is known to be lost", isolated, setOf(east))
		}
		v.Lost("west")
		if set := setOf(east); set == nil || (len(set.Authorizations) == 0) != isolated || !v.Known("east") {
			t.Fatalf("isolated %t: east has the set %v", isolated, set)
		}
		if setOf(west) != nil || setOf(machine) != nil || v.Known("west") || v.Known("") {
			t.Errorf("isolated %t: west's stored objects are served as if they were current", isolated)
		}
		woken = 0
		if v.Ready("west"); setOf(west) == nil || setOf(machine) == nil || woken == 0 {
			t.Errorf("isolated %t: sets are missing after west has synced", isolated)
		}
	}
}

func TestQuotaClosesANamespaceWhereItsObjectsApply(t *testing.T) {
	for _, isolated := range []bool{false, true} {
		v := open(isolated)
		v.Limit()
		v.Ready("east")
		v.Ready("west")
		east := v.Share(web("east"))
		west := v.Share(web("west"))
		v.CloseNamespace("east", "shop", "full")
		v.CloseNamespace("west", "shop", "full")
		v.CloseNamespace("west", "shop", "")
		if closure(setOf(east)) == nil || (closure(setOf(west)) == nil) != isolated {
			t.Errorf("isolated %t: closed are %q", isolated, v.Closed())
		}
		if v.CloseNamespace("east", "shop", ""); closure(setOf(east)) != nil || closure(setOf(west)) != nil {
			t.Errorf("isolated %t: still closed are %q", isolated, v.Closed())
		}
	}
}
