package attach_test

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/parse"
)

type limited struct {
	*attach.Attacher
	t *testing.T
}

func newLimited(t *testing.T) limited {
	a := attach.NewResolving(parse.Parser{}.Resolver(), policy.Mesh{TrustDomains: []string{"td"}})
	a.Limit()
	return limited{a, t}
}

func (l limited) put(group, kind, namespace, name, spec string) policy.Object {
	l.t.Helper()
	o := parse.Parser{}.ParseJSON(fmt.Appendf(nil,
		`{"apiVersion":%q,"kind":%q,"metadata":{"namespace":%q,"name":%q},"spec":{%s}}`,
		group, kind, namespace, name, spec), "")
	l.Put("", o)
	return o
}

func (l limited) authorization(namespace, name, spec string) policy.Object {
	l.t.Helper()
	return l.put("security.istio.io/v1", "AuthorizationPolicy", namespace, name, spec)
}

// allows decides on the set as an agent receives it.
func (l limited) allows(s *attach.Subscription, as policy.Capability, service string) bool {
	l.t.Helper()
	set, _, _ := s.Set()
	data, err := set.Encode()
	if err == nil {
		set, err = policy.DecodeSet(data)
	}
	if err != nil {
		l.t.Fatal(err)
	}
	e, err := policy.NewEffective(set)
	if err != nil {
		l.t.Fatal(err)
	}
	return e.Decide(policy.Query{
		Capability: as, Service: service, Destination: netip.MustParseAddrPort("10.0.0.1:80"),
		Request: &policy.Request{Method: "GET", Path: "/", Host: "a"},
	}).Outcome == policy.Allowed
}

// list returns n JSON values from a text in which # stands for the index.
func list(n int, format string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = strings.ReplaceAll(format, "#", fmt.Sprint(i))
	}
	return strings.Join(all, ",")
}

// denyPaths is a denial of about n KB that matches no request of allows.
func denyPaths(n int) string {
	return `"action":"DENY","rules":[{"to":[{"operation":{"ports":["1"],"paths":[` +
		list(n, `"/#`+strings.Repeat("a", 1000)+`"`) + `]}}]}]`
}

func TestOversizedSetClosesOnlyItsWorkload(t *testing.T) {
	const linkerd = "policy.linkerd.io/v1alpha1"
	server := func(l limited) {
		l.put(linkerd, "Server", "tenant", "s", `"podSelector":{},"port":81`)
	}
	for name, write := range map[string]func(limited) []policy.Object{
		"bytes": func(l limited) (all []policy.Object) {
			for i := range 4 {
				all = append(all, l.authorization("tenant", fmt.Sprint("p", i), denyPaths(900)))
			}
			return all
		},
		"conditions that each source repeats": func(l limited) []policy.Object {
			return []policy.Object{l.authorization("tenant", "p", `"action":"DENY","rules":[{"from":[`+
				list(500, `{"source":{"namespaces":["n#"]}}`)+`],"when":[{"key":"source.principal","values":[`+
				list(2000, `"td/ns/a/sa/#"`)+`]}]}]`)}
		},
		"networks": func(l limited) []policy.Object {
			server(l)
			return []policy.Object{l.put(linkerd, "ServerAuthorization", "tenant", "a", `"server":{"name":"s"},`+
				`"client":{"unauthenticated":true,"networks":[`+list(5000, `{"cidr":"fd00::#"}`)+`]}`)}
		},
		"route matches": func(l limited) []policy.Object {
			server(l)
			return []policy.Object{l.put(linkerd, "HTTPRoute", "tenant", "r", `"parentRefs":[{"kind":"Server","name":"s"}],`+
				`"hostnames":[`+list(16, `"h#"`)+`],"rules":[{"matches":[`+list(1000, `{"path":{"value":"/#"}}`)+`]}]`)}
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLimited(t)
			own := l.Subscribe(policy.Workload{Namespace: "tenant"})
			other := l.Subscribe(policy.Workload{Namespace: "bank"})
			before, _, _ := other.Set()
			objects := write(l)
			for _, as := range []policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel, policy.Linkerd} {
				if l.allows(own, as, "") {
					t.Errorf("the workload is open on %s", as)
				}
			}
			status, _ := l.Status(objects[0].Ref, nil)
			if closed := l.Closed(); len(closed) != 1 || !strings.Contains(closed[0], "namespace tenant") ||
				!status.Accepted || !strings.Contains(fmt.Sprint(status.Warnings), "traffic is denied") {
				t.Errorf("reported as %q and %+v", closed, status)
			}
			if after, _, _ := other.Set(); after != before {
				t.Error("another namespace's set changed")
			}
			if l.Change("", nil, []policy.Ref{objects[0].Ref}); !l.allows(own, policy.HTTP, "") || l.Closed() != nil {
				t.Errorf("the workload stays closed: %q", l.Closed())
			}
		})
	}
}

func TestGuestClosesOnlyItsOwnServicesOnAWaypoint(t *testing.T) {
	const own = `"targetRefs":[{"kind":"Service","name":"web"}],`
	for name, write := range map[string]func(limited){
		"unknown kind of target": func(l limited) {
			l.authorization("tenant", "p", `"targetRefs":[{"kind":"Servcie","name":"web"}]`)
		},
		"unreadable target": func(l limited) { l.authorization("tenant", "p", `"targetRefs":"web"`) },
		"beyond its share": func(l limited) {
			for i := range 4 {
				l.authorization("tenant", fmt.Sprint("p", i), own+denyPaths(900))
			}
		},
		"beyond its quota": func(l limited) { l.CloseNamespace("tenant", "a reason") },
	} {
		t.Run(name, func(t *testing.T) {
			l := newLimited(t)
			waypoint := l.Subscribe(policy.Workload{Namespace: "infra", Gateway: &policy.Gateway{
				Name: "w", Waypoint: true, Services: []policy.TargetRef{
					{Kind: "Service", Namespace: "tenant", Name: "web"}, {Kind: "Service", Namespace: "bank", Name: "web"},
				},
			}})
			write(l)
			if l.allows(waypoint, policy.HTTP, "tenant/web") || !l.allows(waypoint, policy.HTTP, "bank/web") {
				t.Error("want the tenant's Service closed, and the other open")
			}
			l.authorization("bank", "p", own+`"action":"DENY","rules":[{}]`)
			if l.allows(waypoint, policy.HTTP, "bank/web") {
				t.Error("the other namespace's new denial has no effect")
			}
		})
	}
}

func TestSetsOfANamespaceHaveAMemoryBudget(t *testing.T) {
	l := newLimited(t)
	pod := &policy.Pod{Annotations: map[string]string{"config.linkerd.io/opaque-ports": "1-4000"}}
	follow := func(namespace string, i int) *attach.Subscription {
		return l.Subscribe(policy.Workload{Namespace: namespace, Name: fmt.Sprint(i), Pod: pod})
	}
	var all []*attach.Subscription
	for l.Closed() == nil {
		if all = append(all, follow("tenant", len(all))); len(all) > 200 {
			t.Fatal("there is no limit")
		}
	}
	last := all[len(all)-1]
	if l.allows(last, policy.Linkerd, "") || !l.allows(follow("bank", 0), policy.Linkerd, "") {
		t.Error("want the tenant's last workload closed, and the other namespace's open")
	}
	if all[0].Close(); !l.allows(last, policy.Linkerd, "") || l.Closed() != nil {
		t.Error("the workload stays closed although there is room")
	}
}

func TestLimitsChangeNoOrdinarySet(t *testing.T) {
	l := newLimited(t)
	plain := attach.New(policy.Mesh{TrustDomains: []string{"td"}})
	w := policy.Workload{Namespace: "shop"}
	for i := range 2000 {
		plain.Put("", l.authorization("shop", fmt.Sprint("p", i), fmt.Sprintf(`"rules":[{"from":[{"source":{"principals":`+
			`["td/ns/a/sa/%d"]}}],"to":[{"operation":{"methods":["GET"],"paths":["/<a>/\"%[1]d*"]}}]}]`, i)))
	}
	got, _, _ := l.Subscribe(w).Set()
	if want, _, _ := plain.Subscribe(w).Set(); !reflect.DeepEqual(got, want) {
		t.Errorf("the sets differ: %q", l.Closed())
	}
	weight := 0
	for _, o := range l.Objects() {
		weight += attach.Weight(&o)
	}
	if data, err := got.Encode(); err != nil || len(data) > weight {
		t.Errorf("objects of weight %d take %d bytes: %v", weight, len(data), err)
	}
}

func TestOverlappingRoutesCompileToABoundedSize(t *testing.T) {
	l := newLimited(t)
	l.put("policy.linkerd.io/v1alpha1", "Server", "tenant", "s", `"podSelector":{},"port":80`)
	for i := range 500 {
		l.put("policy.linkerd.io/v1alpha1", "HTTPRoute", "tenant", fmt.Sprint("r", i), fmt.Sprintf(
			`"parentRefs":[{"kind":"Server","name":"s"}],"rules":[{"matches":[{"headers":[{"name":"h%d","value":"%s"}]}]}]`,
			i, strings.Repeat("a", 2000)))
	}
	set, _, _ := l.Subscribe(policy.Workload{Namespace: "tenant"}).Set()
	e, err := policy.NewEffective(set)
	if err != nil || l.Closed() != nil {
		t.Fatal(err, l.Closed())
	}
	c, err := envoy.Compile(e, envoy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	filters, err := c.ECDS()
	size := 0
	closed := false
	for _, f := range filters {
		data := f.GetTypedConfig().GetValue()
		size += len(data)
		closed = closed || strings.Contains(string(data), "routes_too_large")
	}
	if err != nil || size > 1<<20 || !closed {
		t.Errorf("%d bytes, closed: %t, %v", size, closed, err)
	}
}
