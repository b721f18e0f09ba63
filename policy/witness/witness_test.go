package witness

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/trust"
)

func set(t *testing.T, text string) *policy.Set {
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
	sets := collect.Map([]policy.Workload{{Namespace: "shop", Name: "web"}}, attach.NewFixed(nil, policy.Mesh{TrustDomains: []string{"td"}}, objects).Set)
	return sets[0]
}

func authz(action, rule string) string {
	return fmt.Sprintf("---\n{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: a, namespace: shop}, spec: {action: %s, rules: [%s]}}\n", action, rule)
}

const tokens = "---\n{apiVersion: security.istio.io/v1, kind: RequestAuthentication, metadata: {name: r, namespace: shop}, spec: {jwtRules: [{issuer: \"https://y\", audiences: [a]}]}}\n"

// fields has a rule for each field, and negated rules for some.
var fields = map[string]string{
	"principals":        `{from: [{source: {principals: ["td/ns/a/sa/b"]}}]}`,
	"principal prefix":  `{from: [{source: {principals: ["td/ns/a/*"]}}]}`,
	"not principals":    `{from: [{source: {notPrincipals: ["td/ns/a/sa/b"]}}]}`,
	"namespaces":        `{from: [{source: {namespaces: ["a"]}}]}`,
	"service accounts":  `{from: [{source: {serviceAccounts: ["a/b"]}}]}`,
	"trust domains":     `{from: [{source: {trustDomains: ["other"]}}]}`,
	"not trust domains": `{from: [{source: {notTrustDomains: ["td"]}}]}`,
	"ip":                `{from: [{source: {ipBlocks: ["10.0.0.0/8"]}}]}`,
	"not ip":            `{from: [{source: {notIpBlocks: ["10.0.0.0/8"]}}]}`,
	"remote ip":         `{from: [{source: {remoteIpBlocks: ["10.0.0.0/8"]}}]}`,
	"destination ip":    `{when: [{key: destination.ip, values: ["10.0.0.0/8"]}]}`,
	"ports":             `{to: [{operation: {ports: ["80"]}}]}`,
	"not ports":         `{to: [{operation: {notPorts: ["80"]}}]}`,
	"sni":               `{when: [{key: connection.sni, values: ["a.example"]}]}`,
	"metadata":          `{when: [{key: "experimental.envoy.filters.network.mysql_proxy[db]", values: ["x"]}]}`,
	"hosts":             `{to: [{operation: {hosts: ["*.example"]}}]}`,
	"methods":           `{to: [{operation: {methods: [PUT]}}]}`,
	"not methods":       `{to: [{operation: {notMethods: [GET]}}]}`,
	"paths":             `{to: [{operation: {paths: ["/a/{*}/b"]}}]}`,
	"path suffix":       `{to: [{operation: {paths: ["*/info"]}}]}`,
	"not paths":         `{to: [{operation: {notPaths: ["/a*"]}}]}`,
	"header":            `{when: [{key: "request.headers[X-A]", values: ["b*"]}]}`,
	"not header":        `{when: [{key: "request.headers[x-a]", notValues: ["*"]}]}`,
	"request principal": `{from: [{source: {requestPrincipals: ["https://y/ann"]}}]}`,
	"any token":         `{from: [{source: {requestPrincipals: ["*"]}}]}`,
	"audience":          `{when: [{key: request.auth.audiences, values: ["a"]}]}`,
	"presenter":         `{when: [{key: request.auth.presenter, values: ["p"]}]}`,
	"claim":             `{when: [{key: "request.auth.claims[groups]", values: ["g"]}]}`,
	"nested claim":      `{when: [{key: "request.auth.claims[a][b]", values: ["g"]}]}`,
	"all together":      `{from: [{source: {principals: ["td/ns/a/sa/b"], requestPrincipals: ["https://y/x"]}}], to: [{operation: {paths: ["/x"], methods: [PUT], ports: ["81"]}}], when: [{key: "request.headers[h]", values: ["v"]}]}`,
}

// TestProbesTellApart checks that the probes for each rule include matching and non-matching requests, so that adding
// or removing the rule is detected.
func TestProbesTellApart(t *testing.T) {
	own, err := trust.ParseDomain("td")
	if err != nil {
		t.Fatal(err)
	}
	for name, rule := range fields {
		s := set(t, authz("ALLOW", rule)+tokens)
		e, err := policy.NewEffective(s)
		if err != nil {
			t.Fatal(err)
		}
		probes, more := Probes(s)
		if more {
			t.Errorf("%s: too many", name)
		}
		outcomes := map[policy.Outcome]int{}
		for _, port := range Ports(nil, s) {
			for _, peer := range Peers(own, nil, s) {
				for _, p := range probes {
					outcomes[e.Decide(p.Query(policy.HTTP, port, peer, s.Requests)).Outcome]++
				}
			}
		}
		if outcomes[policy.Allowed] == 0 || outcomes[policy.Denied] == 0 {
			t.Errorf("%s: %v", name, outcomes)
		}
	}
}

// TestProbesAreBounded checks that the number of probes is capped, and that Probes reports the truncation.
func TestProbesAreBounded(t *testing.T) {
	var paths []string
	for i := range 3000 {
		paths = append(paths, fmt.Sprintf("/%d", i))
	}
	probes, more := Probes(set(t, authz("ALLOW", `{to: [{operation: {paths: [`+strings.Join(paths, ", ")+`]}}]}`)))
	if !more || len(probes) != maxProbes {
		t.Errorf("%d probes, more: %t", len(probes), more)
	}
}

// TestUnsaid checks that Unsaid lists only the fields that the policies use and the query leaves unset.
func TestUnsaid(t *testing.T) {
	text := authz("ALLOW", `{from: [{source: {ipBlocks: ["10.0.0.0/8"]}}, {source: {remoteIpBlocks: ["10.0.0.0/8"]}}], when: [{key: destination.ip, values: ["10.0.0.1"]}, {key: connection.sni, values: ["x"]}]}`)
	s := set(t, text)
	id, err := trust.ParseID("spiffe://td/ns/a/sa/b")
	if err != nil {
		t.Fatal(err)
	}
	q := policy.Query{Capability: policy.HTTP, Peer: policy.Peer{ID: id}, Request: &policy.Request{}}
	if got := Unsaid(s, &q); len(got) != 4 {
		t.Errorf("%q", got)
	}
	q.Capability = policy.Ztunnel
	if got := Unsaid(s, &q); len(got) != 2 {
		t.Errorf("ztunnel sees neither SNI nor the client behind proxies: %q", got)
	}
	p := plain()
	p.Destination = p.Source
	p.ServerName = "x"
	q = p.Query(policy.HTTP, 80, id, nil)
	if got := Unsaid(s, &q); len(got) != 0 {
		t.Errorf("all is said: %q", got)
	}
}
