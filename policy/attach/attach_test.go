package attach_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
)

const root = "istio-system"

var mesh = policy.Mesh{RootNamespace: root, TrustDomains: []string{"cluster.local"}}

func labels(kv ...string) map[string]string {
	m := make(map[string]string)
	for i := 0; i < len(kv); i += 2 {
		m[kv[i]] = kv[i+1]
	}
	return m
}

func workload(namespace, name string, kv ...string) policy.Workload {
	return policy.Workload{Namespace: namespace, Name: name, Labels: labels(kv...)}
}

// object returns a valid AuthorizationPolicy that denies, or one that has errors.
func object(namespace, name string, errors []policy.Problem, kv ...string) policy.Object {
	o := policy.Object{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: namespace, Name: name}, Source: "file:1"}
	if len(kv) > 0 {
		o.Target.Labels = labels(kv...)
	}
	o.Errors = errors
	if len(errors) == 0 {
		o.Authorization = &policy.Authorization{Ref: o.Ref, Target: o.Target, Action: policy.Deny, Rules: []policy.Rule{{To: []policy.Clause{{{Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: 80}}}}}}}}
	}
	return o
}

func peer(namespace, name string, mode policy.Mode, age int, ports map[uint16]policy.Mode, kv ...string) policy.Object {
	o := policy.Object{Ref: policy.Ref{Kind: "PeerAuthentication", Namespace: namespace, Name: name}}
	if len(kv) > 0 {
		o.Target.Labels = labels(kv...)
	}
	o.Peer = &policy.PeerAuthentication{Ref: o.Ref, Target: o.Target, Mode: mode, Ports: ports, Created: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(-time.Duration(age) * time.Hour)}
	return o
}

func jwt(namespace, name, issuer string) policy.Object {
	o := policy.Object{Ref: policy.Ref{Kind: "RequestAuthentication", Namespace: namespace, Name: name}}
	o.Request = &policy.RequestAuthentication{Ref: o.Ref, Rules: []policy.JWTRule{{Issuer: issuer}}}
	return o
}

func refs(o policy.Object, r ...policy.TargetRef) policy.Object {
	o.Target.Refs = r
	o.Authorization.Target.Refs = r
	return o
}

// names lists the names of a set's authorization policies.
func names(s *policy.Set) string {
	var out []string
	for _, a := range s.Authorizations {
		out = append(out, a.Ref.Namespace+"/"+a.Ref.Name)
	}
	return strings.Join(out, " ")
}

func one(t *testing.T, w policy.Workload, objects ...policy.Object) *policy.Set {
	t.Helper()
	sets := collect.Map([]policy.Workload{w}, attach.NewFixed(nil, mesh, objects).Set)
	if _, err := policy.NewEffective(sets[0]); err != nil {
		t.Fatal(err)
	}
	return sets[0]
}

func TestWhoIsSelected(t *testing.T) {
	gateway := policy.Workload{Namespace: "shop", Name: "gw", Labels: labels("app", "gw"), Gateway: &policy.Gateway{Name: "front", Class: "istio"}}
	waypoint := policy.Workload{Namespace: "shop", Name: "wp", Labels: labels("app", "wp"), Gateway: &policy.Gateway{Name: "wp", Class: "istio-waypoint", Waypoint: true,
		Services: []policy.TargetRef{{Kind: "Service", Name: "api"}, {Kind: "Service", Namespace: "bank", Name: "pay"}, {Kind: "ServiceEntry", Name: "ext"}}}}
	objects := []policy.Object{
		object(root, "all", nil), object(root, "all-api", nil, "app", "api"), object("shop", "ns", nil), object("shop", "api", nil, "app", "api"),
		object("shop", "api-v2", nil, "app", "api", "version", "v2"), object("bank", "ns", nil), object("shop", "gw", nil, "app", "gw"), object("shop", "wp", nil, "app", "wp"),
		refs(object("shop", "ref-front", nil), policy.TargetRef{Group: "gateway.networking.k8s.io", Kind: "Gateway", Name: "front"}),
		refs(object("bank", "ref-front", nil), policy.TargetRef{Kind: "Gateway", Name: "front"}),
		refs(object("bank", "ref-other-front", nil), policy.TargetRef{Kind: "Gateway", Namespace: "shop", Name: "front"}),
		refs(object(root, "ref-class", nil), policy.TargetRef{Kind: "GatewayClass", Name: "istio-waypoint"}),
		refs(object("shop", "ref-class", nil), policy.TargetRef{Kind: "GatewayClass", Name: "istio-waypoint"}),
		refs(object("shop", "ref-api", nil), policy.TargetRef{Kind: "Service", Name: "api"}, policy.TargetRef{Kind: "Service", Name: "none"}),
		refs(object("bank", "ref-pay", nil), policy.TargetRef{Kind: "Service", Name: "pay"}),
		refs(object("shop", "ref-pay", nil), policy.TargetRef{Kind: "Service", Name: "pay"}),
		refs(object("shop", "ref-ext", nil), policy.TargetRef{Kind: "ServiceEntry", Name: "ext"}),
	}
	for _, c := range []struct {
		workload policy.Workload
		want     string
	}{
		{workload("shop", "x"), "istio-system/all shop/ns"},
		{workload("shop", "api", "app", "api"), "istio-system/all istio-system/all-api shop/api shop/ns"},
		{workload("shop", "api2", "app", "api", "version", "v2", "x", "y"), "istio-system/all istio-system/all-api shop/api shop/api-v2 shop/ns"},
		{workload("bank", "x", "app", "api"), "bank/ns istio-system/all istio-system/all-api"},
		{workload("other", "x"), "istio-system/all"},
		{workload(root, "x", "app", "api"), "istio-system/all istio-system/all-api"},
		{gateway, "istio-system/all shop/gw shop/ns shop/ref-front"},
		{waypoint, "bank/ref-pay istio-system/ref-class shop/ref-api shop/ref-ext"},
	} {
		if got := names(one(t, c.workload, objects...)); got != c.want {
			t.Errorf("%s: %s; want %s", c.workload, got, c.want)
		}
	}
}

func TestPeerModes(t *testing.T) {
	api := workload("shop", "api", "app", "api")
	strict := policy.Strict
	permissive := policy.Permissive
	disable := policy.Disable
	unset := policy.Unset
	for _, c := range []struct {
		name    string
		objects []policy.Object
		mode    policy.Mode
		from    string
		ports   map[uint16]policy.Mode
	}{
		{"nothing", nil, permissive, "", nil},
		{"mesh", []policy.Object{peer(root, "m", strict, 1, nil)}, strict, "m", nil},
		{"mesh unset", []policy.Object{peer(root, "m", unset, 1, nil)}, permissive, "", nil},
		{"namespace over mesh", []policy.Object{peer(root, "m", strict, 9, nil), peer("shop", "n", disable, 1, nil)}, disable, "n", nil},
		{"namespace unset", []policy.Object{peer(root, "m", strict, 1, nil), peer("shop", "n", unset, 1, nil)}, strict, "m", nil},
		{"workload over namespace", []policy.Object{peer("shop", "n", strict, 9, nil), peer("shop", "w", permissive, 1, nil, "app", "api")}, permissive, "w", nil},
		{"workload unset", []policy.Object{peer("shop", "n", strict, 9, nil), peer("shop", "w", unset, 1, nil, "app", "api")}, strict, "n", nil},
		{"other workload", []policy.Object{peer("shop", "w", strict, 1, nil, "app", "web")}, permissive, "", nil},
		{"other namespace", []policy.Object{peer("bank", "n", strict, 1, nil)}, permissive, "", nil},
		{"oldest of the mesh", []policy.Object{peer(root, "a", permissive, 1, nil), peer(root, "b", strict, 2, nil)}, strict, "b", nil},
		{"oldest of the namespace", []policy.Object{peer("shop", "a", permissive, 1, nil), peer("shop", "b", strict, 2, nil)}, strict, "b", nil},
		{"oldest of the workload", []policy.Object{peer("shop", "a", permissive, 1, nil, "app", "api"), peer("shop", "b", strict, 2, nil, "app", "api")}, strict, "b", nil},
		{"the oldest is unset", []policy.Object{peer("shop", "a", strict, 1, nil), peer("shop", "b", unset, 2, nil), peer(root, "m", disable, 1, nil)}, disable, "m", nil},
		{"as old", []policy.Object{peer("shop", "b", strict, 1, nil), peer("shop", "a", disable, 1, nil)}, disable, "a", nil},
		{"selector in the root namespace", []policy.Object{peer(root, "w", strict, 1, nil, "app", "api")}, permissive, "", nil},
		{"ports", []policy.Object{peer("shop", "w", strict, 1, map[uint16]policy.Mode{80: disable, 81: permissive, 82: unset}, "app", "api")}, strict, "w", map[uint16]policy.Mode{80: disable, 81: permissive}},
		{"ports of an unset one", []policy.Object{peer("shop", "n", strict, 1, nil), peer("shop", "w", unset, 1, map[uint16]policy.Mode{80: permissive, 81: unset}, "app", "api")}, strict, "n", map[uint16]policy.Mode{80: permissive}},
		{"ports of a namespace", []policy.Object{peer("shop", "n", strict, 1, map[uint16]policy.Mode{80: permissive})}, strict, "n", nil},
		{"ports of the younger", []policy.Object{peer("shop", "a", strict, 2, nil, "app", "api"), peer("shop", "b", strict, 1, map[uint16]policy.Mode{80: disable}, "app", "api")}, strict, "a", nil},
	} {
		p := one(t, api, c.objects...).Peer
		from := ""
		if p.From != nil {
			from = p.From.Name
		}
		if len(p.Ports) == 0 {
			p.Ports = nil
		}
		if p.Mode != c.mode || from != c.from || !reflect.DeepEqual(p.Ports, c.ports) {
			t.Errorf("%s: %+v from %q; want %s from %q with %v", c.name, p, from, c.mode, c.from, c.ports)
		}
		if mode, ref := p.At(82); mode != p.Mode || ref != p.From {
			t.Errorf("%s: port 82 is %s", c.name, mode)
		}
	}
}

func TestRequestsAreUnited(t *testing.T) {
	s := one(t, workload("shop", "api"), jwt("shop", "b", "i2"), jwt("shop", "a", "i1"), jwt(root, "m", "i0"), jwt("bank", "x", "i3"))
	var issuers []string
	for _, r := range s.Requests {
		issuers = append(issuers, r.Rules[0].Issuer)
	}
	if got := strings.Join(issuers, " "); got != "i0 i1 i2" {
		t.Errorf("issuers %s", got)
	}
}

// TestD26_LastGood checks that an object that becomes invalid keeps its last good version, and that one of any kind
// that was never valid denies all traffic to its target.
func TestD26_LastGood(t *testing.T) {
	bad := []policy.Problem{{Field: "spec.rules[0].from[0].source.principal", Message: "unknown field; it should be principals"}}
	a := attach.New(mesh)
	sub := a.Subscribe(workload("shop", "api", "app", "api"))
	other := a.Subscribe(workload("shop", "web", "app", "web"))
	a.Put("x", object("shop", "p", nil, "app", "api"))
	good, generation, changed := sub.Set()
	a.Put("x", object("shop", "p", bad, "app", "web"))
	if s, g, _ := sub.Set(); s != good || g != generation {
		t.Errorf("the last good state does not count: %+v", s)
	}
	select {
	case <-changed:
		t.Error("a change that changes nothing wakes")
	default:
	}
	if s := a.Statuses(nil)[0]; s.Accepted || !s.LastGood || s.Attached != 1 || s.Examples[0] != "shop/api" || s.Errors[0] != bad[0] {
		t.Errorf("status %+v", s)
	}
	a.Change("x", nil, []policy.Ref{object("shop", "p", nil).Ref})
	a.Put("x", object("shop", "p", bad, "app", "web"))
	if s, _, _ := sub.Set(); len(s.Authorizations) != 0 {
		t.Errorf("a broken object denies what it does not select: %+v", s.Authorizations[0])
	}
	s, _, _ := other.Set()
	if len(s.Authorizations) != 1 || s.Authorizations[0].Action != policy.Deny || !strings.Contains(s.Authorizations[0].Broken, "principals") {
		t.Fatalf("a broken object does not deny: %+v", s.Authorizations)
	}
	if d := decide(t, s); d.Outcome != policy.Denied {
		t.Errorf("decided %+v", d)
	}
	if s := a.Statuses(nil)[0]; s.Accepted || s.LastGood || s.Attached != 1 {
		t.Errorf("status %+v", s)
	}
	a.Put("x", object("shop", "p", nil, "app", "api"))
	if s, _, _ := other.Set(); len(s.Authorizations) != 0 {
		t.Errorf("mended, and still there: %+v", s.Authorizations[0])
	}
	for _, o := range []policy.Object{peer("shop", "q", policy.Strict, 1, nil), jwt("shop", "j", "i")} {
		o.Peer = nil
		o.Request = nil
		o.Errors = bad
		if d := decide(t, one(t, workload("shop", "api"), o)); d.Outcome != policy.Denied || *d.Policy != o.Ref {
			t.Errorf("%s: %+v", o.Ref, d)
		}
		if d := decide(t, one(t, workload("bank", "api"), o)); d.Outcome != policy.Allowed {
			t.Errorf("%s denies another namespace: %+v", o.Ref, d)
		}
	}
}

func decide(t *testing.T, s *policy.Set) policy.Decision {
	t.Helper()
	e, err := policy.NewEffective(s)
	if err != nil {
		t.Fatal(err)
	}
	return e.Decide(policy.Query{Capability: policy.TCP})
}

// TestD26_NothingKnown checks that no policy set is available until every source has synced, and that an empty source
// can count as synced.
func TestD26_NothingKnown(t *testing.T) {
	a := attach.New(mesh, "files", "cluster")
	sub := a.Subscribe(workload("shop", "api"))
	a.Put("cluster", object("shop", "p", nil))
	a.Replace("files", nil)
	s, g, changed := sub.Set()
	if s != nil || g != 0 || a.Known() {
		t.Fatalf("known before all sources are: %+v", s)
	}
	a.SetMesh(policy.Mesh{RootNamespace: root, TrustDomains: []string{"td"}})
	a.Ready("cluster")
	select {
	case <-changed:
	default:
		t.Error("does not wake")
	}
	if s, g, _ := sub.Set(); s == nil || g == 0 || names(s) != "shop/p" || s.Mesh.TrustDomains[0] != "td" || !a.Known() {
		t.Errorf("%+v", s)
	}
	empty := attach.New(mesh, "files")
	sub = empty.Subscribe(workload("shop", "api"))
	empty.Replace("files", nil)
	if s, _, _ := sub.Set(); s == nil || s.Peer.Mode != policy.Permissive {
		t.Errorf("an empty source is not known: %+v", s)
	}
}

func TestWarnings(t *testing.T) {
	a := attach.New(mesh)
	for _, w := range []policy.Workload{workload("shop", "api", "app", "api", "tier", "x"), workload("shop", "web", "app", "web")} {
		a.Subscribe(w)
	}
	http := object("shop", "http", nil)
	http.Authorization.Rules[0].To = nil
	http.Authorization.Rules[0].When = policy.Clause{{Field: policy.FieldHeader, Key: []string{"x"}, Values: []policy.Value{policy.StringValue("y")}, At: "spec.rules[0].when[0].values"}}
	a.Replace("one", []policy.Object{peer(root, "selects", policy.Strict, 1, nil, "app", "api"), peer("shop", "old", policy.Strict, 9, nil), peer("shop", "young", policy.Strict, 1, map[uint16]policy.Mode{80: policy.Disable}),
		peer("shop", "w-old", policy.Strict, 9, nil, "app", "api"), peer("shop", "w-young", policy.Strict, 1, nil, "tier", "x"), object("shop", "none", nil, "app", "none"), http, object("shop", "twice", nil)})
	a.Put("two", object("shop", "twice", nil, "app", "other"))
	port := policy.Clause{{Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: 80}}}}
	for name, to := range map[string][]policy.Clause{"port": {port}, "partly": {port, {}}} {
		limited := object("shop", name, nil)
		limited.Authorization.Rules[0] = policy.Rule{To: to, When: http.Authorization.Rules[0].When}
		a.Put("one", limited)
	}
	for name, want := range map[string]string{
		"selects": "a PeerAuthentication in the root namespace istio-system cannot have a selector",
		"old":     "",
		"young":   "spec.portLevelMtls: ignored: ports apply only in a PeerAuthentication with a selector; ignored: PeerAuthentication shop/old is older",
		"w-old":   "",
		"w-young": "spec.selector: ignored for 1 of 1 workload, which an older PeerAuthentication selects, such as PeerAuthentication shop/w-old",
		"none":    "attached to nothing",
		"port":    "",
		"partly":  "a TCP port cannot see header",
		"twice":   "metadata.name: several sources have an object with this name; using the one from one, not the one from two",
		"http":    "spec.rules[0].when[0].values: a TCP port cannot see header: the field is ignored, so the DENY policy matches more",
	} {
		i := slices.IndexFunc(a.Statuses(nil), func(s policy.Status) bool { return s.Ref.Name == name })
		s := a.Statuses(nil)[i]
		var all []string
		for _, w := range s.Warnings {
			all = append(all, w.String())
		}
		if got := strings.Join(all, "; "); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("%s: warnings %q; want %q", name, got, want)
		}
		if one, ok := a.Status(s.Ref, nil); !ok || !reflect.DeepEqual(one, s) {
			t.Errorf("%s: alone its status is %+v, among all %+v", name, one, s)
		}
	}
	if s := a.Statuses([]policy.Workload{workload("shop", "api", "app", "api", "tier", "x"), workload("shop", "third")}); s[slices.IndexFunc(s, func(s policy.Status) bool { return s.Ref.Name == "old" })].Attached != 3 {
		t.Errorf("workloads that are known and followed are counted %+v", s)
	}
}

// TestChangesTouchTheirOwn checks that a change recomputes only the sets of the workloads that the object selects
// before or after it.
func TestChangesTouchTheirOwn(t *testing.T) {
	a := attach.New(mesh)
	subs := make(map[string]*attach.Subscription)
	for i := range 30 {
		w := workload(fmt.Sprintf("ns%d", i%3), fmt.Sprint(i), "app", fmt.Sprintf("a%d", i%5))
		subs[w.String()] = a.Subscribe(w)
	}
	touched := func(change func()) int {
		before := a.Touched()
		generations := make(map[string]uint64)
		for k, s := range subs {
			_, generations[k], _ = s.Set()
		}
		change()
		n := int(a.Touched() - before)
		woken := 0
		for k, s := range subs {
			if _, g, _ := s.Set(); g != generations[k] {
				woken++
			}
		}
		if woken > n {
			t.Errorf("%d sets changed, %d were worked out", woken, n)
		}
		return n
	}
	for _, c := range []struct {
		name   string
		change func()
		want   int
	}{
		{"namespace", func() { a.Put("x", object("ns0", "p", nil)) }, 10},
		{"the same again", func() { a.Put("x", object("ns0", "p", nil)) }, 0},
		{"label", func() { a.Put("x", object("ns1", "q", nil, "app", "a1")) }, 2},
		{"another label", func() { a.Put("x", object("ns1", "q", nil, "app", "a2")) }, 4},
		{"label of all namespaces", func() { a.Put("x", object(root, "r", nil, "app", "a2")) }, 6},
		{"nobody", func() { a.Put("x", object("none", "p", nil)) }, 0},
		{"dropped", func() { a.Change("x", nil, []policy.Ref{object("ns0", "p", nil).Ref}) }, 10},
		{"dropped again", func() { a.Change("x", nil, []policy.Ref{object("ns0", "p", nil).Ref}) }, 0},
		{"replaced", func() { a.Replace("x", []policy.Object{object("ns1", "q", nil, "app", "a2"), object("ns2", "n", nil)}) }, 14},
		{"mesh", func() { a.SetMesh(policy.Mesh{RootNamespace: "ns0"}) }, 30},
		{"same mesh", func() { a.SetMesh(policy.Mesh{RootNamespace: "ns0"}) }, 0},
		{"new root", func() { a.Put("x", object("ns0", "p", nil)) }, 30},
	} {
		if n := touched(c.change); n != c.want {
			t.Errorf("%s: %d sets were worked out; want %d", c.name, n, c.want)
		}
	}
}

// TestChangesComeToTheSame checks that, after each of many random changes, the incrementally updated sets equal those
// computed from scratch.
func TestChangesComeToTheSame(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 8))
	pick := func(from ...string) string { return from[rng.IntN(len(from))] }
	workloads := []policy.Workload{workload("a", "1", "app", "x"), workload("a", "2", "app", "y", "v", "1"), workload("b", "3", "app", "x"), workload(root, "4", "app", "y"),
		{Namespace: "a", Name: "5", Labels: labels("app", "x"), Gateway: &policy.Gateway{Name: "g"}},
		{Namespace: "a", Name: "6", Gateway: &policy.Gateway{Name: "w", Class: "c", Waypoint: true, Services: []policy.TargetRef{{Kind: "Service", Namespace: "b", Name: "s"}}}}}
	bad := []policy.Problem{{Message: "bad"}}
	random := func() policy.Object {
		namespace := pick("a", "b", root)
		name := pick("p", "q", "r", "s")
		var kv []string
		if rng.IntN(2) == 0 {
			kv = append(kv, "app", pick("x", "y"))
		}
		if rng.IntN(4) == 0 {
			kv = append(kv, "v", "1")
		}
		switch rng.IntN(5) {
		case 0:
			return peer(namespace, name, []policy.Mode{policy.Strict, policy.Unset, policy.Disable}[rng.IntN(3)], rng.IntN(3), map[uint16]policy.Mode{80: policy.Strict}, kv...)
		case 1:
			return jwt(namespace, name, pick("i", "j"))
		case 2:
			return object(namespace, name, bad, kv...)
		case 3:
			return refs(object(namespace, name, nil), policy.TargetRef{Kind: pick("Gateway", "Service", "GatewayClass"), Name: pick("g", "s", "c")})
		}
		return object(namespace, name, nil, kv...)
	}
	a := attach.New(mesh)
	var subs []*attach.Subscription
	for _, w := range workloads {
		subs = append(subs, a.Subscribe(w))
	}
	last := make([]uint64, len(subs))
	for range 3000 {
		_, _, changed := subs[0].Set()
		before, _, _ := subs[0].Set()
		switch source := pick("s1", "s2"); rng.IntN(8) {
		case 0:
			a.Replace(source, []policy.Object{random(), random(), random()})
		case 1, 2:
			a.Change(source, nil, []policy.Ref{random().Ref})
		default:
			a.Put(source, random())
		}
		if now, _, _ := subs[0].Set(); now != before {
			select {
			case <-changed:
			default:
				t.Fatal("a new set does not wake")
			}
		}
		var objects []policy.Object
		objects = append(objects, a.Objects()...)
		want := collect.Map(workloads, attach.NewFixed(nil, mesh, objects).Set)
		for i, s := range subs {
			got, generation, _ := s.Set()
			if generation < last[i] {
				t.Fatalf("the generation went from %d to %d", last[i], generation)
			}
			last[i] = generation
			x := *got
			y := *want[i]
			x.Generation = 0
			y.Generation = 0
			if !reflect.DeepEqual(x, y) {
				t.Fatalf("%s has\n%+v\nand at once it is\n%+v", workloads[i], x, y)
			}
		}
	}
}

func TestTwoOfAName(t *testing.T) {
	first := object("shop", "p", nil, "app", "api")
	second := object("shop", "p", []policy.Problem{{Message: "bad"}})
	first.Source = "a.yaml:1"
	second.Source = "b.yaml:7"
	fixed := attach.NewFixed(nil, mesh, []policy.Object{first, second})
	of := []policy.Workload{workload("shop", "web"), workload("shop", "api", "app", "api")}
	sets := collect.Map(of, fixed.Set)
	statuses := fixed.Statuses(of)
	if names(sets[0]) != "" || names(sets[1]) != "shop/p" {
		t.Errorf("web has %q, api %q", names(sets[0]), names(sets[1]))
	}
	if w := statuses[0].Warnings; len(w) != 1 || w[0].Message != "duplicate object name; using the one from a.yaml:1, not the one from b.yaml:7" {
		t.Errorf("warnings %v", w)
	}
}

func TestFollowers(t *testing.T) {
	a := attach.New(mesh)
	w := workload("shop", "api", "app", "api")
	x := a.Subscribe(w)
	y := a.Subscribe(w)
	if got := a.Workloads(); len(got) != 1 || got[0].Name != "api" {
		t.Errorf("followed: %v", got)
	}
	x.Close()
	x.Close()
	a.Put("s", object("shop", "p", nil))
	if s, _, _ := y.Set(); names(s) != "shop/p" {
		t.Errorf("the second follower has %q", names(s))
	}
	y.Close()
	before := a.Touched()
	a.Put("s", object("shop", "q", nil))
	if a.Touched() != before || len(a.Workloads()) != 0 {
		t.Error("nobody follows, and sets are worked out")
	}
	z := a.Subscribe(w)
	if s, _, _ := z.Set(); names(s) != "shop/p shop/q" {
		t.Errorf("a late follower has %q", names(s))
	}
}

// TestConcurrent runs updates, status queries and subscriptions concurrently for the race detector, and checks the
// final state.
func TestConcurrent(t *testing.T) {
	a := attach.New(mesh, "s0", "s1")
	var all sync.WaitGroup
	for g := range 2 {
		source := fmt.Sprint("s", g)
		all.Go(func() {
			for i := range 300 {
				a.Put(source, object("shop", fmt.Sprint(i%150), nil, "app", fmt.Sprint(i%3)))
				if i%10 == 0 {
					a.Change(source, nil, []policy.Ref{object("shop", fmt.Sprint(i%150), nil).Ref})
				}
			}
			a.Replace(source, []policy.Object{object("shop", "end-"+source, nil)})
		})
		all.Go(func() {
			for range 20 {
				a.Statuses([]policy.Workload{workload("shop", "known")})
				a.Objects()
				a.SetMesh(policy.Mesh{RootNamespace: root, TrustDomains: []string{fmt.Sprint("td", g)}})
			}
		})
		all.Go(func() {
			for i := range 100 {
				s := a.Subscribe(workload("shop", fmt.Sprint(i%5), "app", fmt.Sprint(i%3)))
				s.Set()
				s.Close()
			}
		})
	}
	last := a.Subscribe(workload("shop", "last"))
	all.Wait()
	if s, _, _ := last.Set(); s == nil || names(s) != "shop/end-s0 shop/end-s1" {
		t.Errorf("at the end %+v", s)
	}
	if s := a.Statuses(nil); len(s) != 2 || s[0].Attached != 1 {
		t.Errorf("at the end %+v", s)
	}
}

// TestD26_TargetThatCannotBeRead checks that an invalid object with a malformed target reference attaches to every
// gateway that it could have meant, and to no other workload.
func TestD26_TargetThatCannotBeRead(t *testing.T) {
	bad := []policy.Problem{{Message: "bad"}}
	gateway := policy.Workload{Namespace: "shop", Name: "gw", Gateway: &policy.Gateway{Name: "front", Class: "istio"}}
	waypoint := policy.Workload{Namespace: "shop", Name: "wp", Gateway: &policy.Gateway{Name: "wp", Waypoint: true, Services: []policy.TargetRef{{Kind: "Service", Namespace: "bank", Name: "pay"}}}}
	broken := func(namespace, name string, r policy.TargetRef) policy.Object {
		o := object(namespace, name, bad)
		o.Target.Refs = []policy.TargetRef{r}
		return o
	}
	objects := []policy.Object{
		broken("shop", "kind", policy.TargetRef{Kind: "Servce", Name: "front"}), broken("shop", "name", policy.TargetRef{Kind: "Gateway"}),
		broken("bank", "kind", policy.TargetRef{Name: "pay"}), broken("other", "kind", policy.TargetRef{Kind: "Servce", Name: "front"}),
		broken(root, "class", policy.TargetRef{Kind: "GatewayClass"}), broken("shop", "known", policy.TargetRef{Kind: "Gateway", Name: "none"}),
	}
	for _, c := range []struct {
		workload policy.Workload
		want     string
	}{
		{gateway, "istio-system/class shop/kind shop/name"},
		{waypoint, "bank/kind istio-system/class shop/kind shop/name"},
		{workload("shop", "x"), ""},
	} {
		if got := names(one(t, c.workload, objects...)); got != c.want {
			t.Errorf("%s: %s; want %s", c.workload, got, c.want)
		}
	}
}
