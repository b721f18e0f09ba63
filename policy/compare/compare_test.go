package compare

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

func effective(t *testing.T, w *workloads.Workload, text string) *policy.Effective {
	t.Helper()
	objects, _, err := istio.Options{}.ParseYAML([]byte(text), "f")
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range objects {
		if len(o.Errors) > 0 {
			t.Fatalf("%s: %v", o.Ref, o.Errors)
		}
	}
	sets := collect.Map([]policy.Workload{w.Workload}, attach.NewFixed(nil, policy.Mesh{TrustDomains: []string{"td"}}, objects).Set)
	e, err := policy.NewEffective(sets[0])
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func diff(t *testing.T, w *workloads.Workload, before, after string, o Options) *Result {
	t.Helper()
	var err error
	o.Own, err = trust.ParseDomain("td")
	if err != nil {
		t.Fatal(err)
	}
	if o.Peers == nil {
		id, err := trust.ParseID("spiffe://td/ns/shop/sa/web")
		if err != nil {
			t.Fatal(err)
		}
		o.Peers = []trust.ID{id}
	}
	r, err := Run(t.Context(), []Pair{{w, effective(t, w, before), effective(t, w, after)}}, o)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func allow(rules string) string {
	return "---\n{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: a, namespace: shop}, spec: {rules: [" + rules + "]}}\n"
}

func cart(ports ...workloads.Port) *workloads.Workload {
	return &workloads.Workload{Workload: policy.Workload{Namespace: "shop", Name: "cart"}, Ports: ports}
}

// TestOneValue checks that adding or removing a single value in various fields is detected, and that equivalent
// policies yield no changes.
func TestOneValue(t *testing.T) {
	for before, after := range map[string]string{
		`{to: [{operation: {paths: ["/a", "/b"]}}]}`:                                         `{to: [{operation: {paths: ["/a"]}}]}`,
		`{to: [{operation: {methods: [GET]}}]}`:                                              `{to: [{operation: {methods: [GET, PUT]}}]}`,
		`{to: [{operation: {methods: [GET]}}]} `:                                             `{to: [{operation: {methods: [GET], notPaths: ["/a"]}}]}`,
		`{from: [{source: {namespaces: ["a"]}}]}`:                                            `{from: [{source: {namespaces: ["a", "b"]}}]}`,
		`{from: [{source: {principals: ["td/ns/a/sa/b", "td/ns/a/sa/c"]}}]}`:                 `{from: [{source: {principals: ["td/ns/a/sa/c"]}}]}`,
		`{from: [{source: {ipBlocks: ["10.0.0.0/8"]}}]}`:                                     `{from: [{source: {ipBlocks: ["10.0.0.0/8", "11.0.0.0/8"]}}]}`,
		`{when: [{key: "request.headers[v]", values: ["1", "2"]}]}`:                          `{when: [{key: "request.headers[v]", values: ["2"]}]}`,
		`{to: [{operation: {ports: ["80", "81"]}}]}`:                                         `{to: [{operation: {ports: ["80"]}}]}`,
		`{from: [{source: {principals: ["*"]}}]}`:                                            `{}`,
		`{from: [{source: {notPrincipals: ["td/ns/a/sa/b"]}}]}`:                              `{from: [{source: {principals: ["*"], notPrincipals: ["td/ns/a/sa/b"]}}]}`,
		`{to: [{operation: {paths: ["/x"]}}], when: [{key: connection.sni, values: ["a"]}]}`: `{to: [{operation: {paths: ["/x"]}}]}`,
	} {
		r := diff(t, cart(), allow(before), allow(after), Options{})
		if len(r.Changes) == 0 {
			t.Errorf("%s -> %s: nothing found of %d", before, after, r.Tried)
		}
		for _, c := range r.Changes {
			if c.Old.Outcome == c.New.Outcome {
				t.Errorf("%s -> %s: %+v is no change", before, after, c)
			}
		}
		if r := diff(t, cart(), allow(before), allow(before), Options{}); len(r.Changes) != 0 || r.Same != 1 {
			t.Errorf("%s: %d changes to itself, %d the same", before, len(r.Changes), r.Same)
		}
		other := strings.Replace(allow(before), "name: a", "name: b", 1) // an equivalent policy with another name
		if r := diff(t, cart(), allow(before), other, Options{}); len(r.Changes) != 0 || r.Tried == 0 {
			t.Errorf("%s: %d changes to itself by another name, %d tried", before, len(r.Changes), r.Tried)
		}
		aged := strings.Replace(allow(before), "name: a", "creationTimestamp: \"2026-01-01T00:00:00Z\", name: a", 1)
		if r := diff(t, cart(), allow(before), aged, Options{}); r.Same != 1 {
			t.Errorf("%s: not the same as when it is older", before)
		}
	}
}

func TestAnotherSpellingIsReportedOnlyIfNothingElseShowsTheChange(t *testing.T) {
	rule := func(field, path string) string { return `{to: [{operation: {` + field + `: ["` + path + `"]}}]}` }
	deny := func(rule string) string { return strings.Replace(allow(rule), "rules:", "action: DENY, rules:", 1) }
	for _, c := range [][3]string{
		{"", deny(rule("paths", "/admin")), "[/admin]"},
		{deny(rule("paths", "/admin")), allow(rule("notPaths", "/admin")), "[]"},
		{allow(rule("hosts", "a.example:80")), allow(rule("hosts", "a.example:80")) +
			strings.Replace(deny(rule("hosts", "a.example")), "name: a,", "name: b,", 1), "[/]"},
		{allow(rule("paths", "/public/*")), deny(rule("notPaths", "/public/*")),
			"[/public/x%2F..%2F..%2Fx /public/x%2F..%2F..%2Fchancery-probe]"},
	} {
		var got []string
		for _, change := range diff(t, cart(workloads.Port{Number: 80, Protocol: "http"}), c[0], c[1], Options{}).Changes {
			got = collect.AppendNew(got, change.Probe.Path)
		}
		if fmt.Sprint(got) != c[2] {
			t.Errorf("from %s to %s, these change: %s", c[0], c[1], got)
		}
	}
}

// TestPeerAndTokens checks that changes to the mTLS mode and to JWT issuers are detected.
func TestPeerAndTokens(t *testing.T) {
	strict := "---\n{apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: p, namespace: shop}, spec: {mtls: {mode: STRICT}}}\n"
	r := diff(t, cart(workloads.Port{Number: 80, Protocol: "tcp"}), "", strict, Options{})
	if len(r.Changes) != 1 || !r.Changes[0].Peer.IsZero() || r.Changes[0].Capability != policy.TCP || r.Changes[0].Port != 80 || r.Changes[0].New.Policy.Name != "p" {
		t.Errorf("STRICT: %+v", r.Changes)
	}
	issuer := func(names ...string) string {
		s := "---\n{apiVersion: security.istio.io/v1, kind: RequestAuthentication, metadata: {name: r, namespace: shop}, spec: {jwtRules: ["
		for _, n := range names {
			s += "{issuer: \"https://" + n + "\"},"
		}
		return s + "]}}\n"
	}
	r = diff(t, cart(), issuer("a", "b"), issuer("a"), Options{})
	if len(r.Changes) == 0 || !strings.Contains(fmt.Sprint(r.Changes[0].Probe.Claims), "https://b") {
		t.Errorf("an issuer less: %+v", r.Changes)
	}
}

// TestBounds checks that changes beyond the Max and MaxPair limits are still counted, and that Run stops when its
// context is canceled.
func TestBounds(t *testing.T) {
	r := diff(t, cart(), "", allow(""), Options{Max: 2})
	if len(r.Changes) != 2 || r.Omitted == 0 {
		t.Errorf("%d changes, %d omitted", len(r.Changes), r.Omitted)
	}
	all := r.Changed[policy.Denied]
	if all.Requests != len(r.Changes)+r.Omitted || all.Pairs != r.Pairs || len(r.Changed) != 1 {
		t.Errorf("%+v counted of %d pairs, %d changes, %d omitted", r.Changed, r.Pairs, len(r.Changes), r.Omitted)
	}
	if r = diff(t, cart(), "", allow(""), Options{MaxPair: 1}); len(r.Changes) != r.Pairs || r.Pairs < 2 || r.Changed[policy.Denied] != all {
		t.Errorf("%d changes of %d pairs, %+v", len(r.Changes), r.Pairs, r.Changed)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Run(ctx, []Pair{{}}, Options{}); err == nil {
		t.Error("it does not end")
	}
}

func TestRequiredTokensHideNoChange(t *testing.T) {
	tokens := func(rules string) string {
		return "---\n{apiVersion: security.istio.io/v1, kind: RequestAuthentication, metadata: {name: r, namespace: shop}, spec: {jwtRules: [" + rules + "]}}\n"
	}
	const a, b = "{issuer: a, presence: REQUIRED}", "{issuer: b, presence: REQUIRED, fromHeaders: [{name: b}]}"
	path := func(p string) string { return allow(`{to: [{operation: {paths: [` + p + `]}}]}`) }
	for name, c := range map[string]struct{ before, after, want string }{
		"newly required":    {tokens("{issuer: a}"), tokens(a), "GET /: deny"},
		"a second one":      {tokens(a), tokens(a + "," + b), "GET / claim iss=a claim sub=someone: deny"},
		"behind one token":  {tokens(a) + path("/a"), tokens(a) + path("/a, /b"), "GET /b token from=a: allow"},
		"behind two tokens": {tokens(a+","+b) + path("/a"), tokens(a+","+b) + path("/a, /b"), "GET /b token from=a token from=b: allow"},
		"moved from ALLOW":  {tokens("{issuer: a}") + allow(`{from: [{source: {requestPrincipals: ["*"]}}]}`), tokens(a), ""},
	} {
		var got []string
		for _, x := range diff(t, cart(), c.before, c.after, Options{Capability: policy.HTTP}).Changes {
			got = collect.AppendNew(got, x.Probe.String()+": "+string(x.New.Outcome))
		}
		if strings.Join(got, "; ") != c.want {
			t.Errorf("%s: the changes are %q, want %q", name, got, c.want)
		}
	}
}
