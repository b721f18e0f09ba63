package policy

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func runPolicy(args ...string) (string, error) {
	var out bytes.Buffer
	cmd := Command("")
	cmd.SetArgs(args)
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	err := cmd.Execute()
	return out.String(), err
}

func TestExplainShowsLinkerdLabels(t *testing.T) {
	for flags, want := range map[string][]string{
		"--from viz/prometheus --path /metrics": {
			"allowed: GET /metrics", "labels srv_group=policy.linkerd.io,srv_kind=server,srv_name=web-http,srv_port=8080," +
				"route_group=policy.linkerd.io,route_kind=HTTPRoute,route_name=metrics," +
				"authz_group=policy.linkerd.io,authz_kind=authorizationpolicy,authz_name=scrape\n",
		},
		"--from a.example --path /api -o json":         {`"outcome": "deny"`, `"from": "a.example"`, `"route_name": "api"`},
		"--from emoji/vote --path /x/../api":           {"allowed:", "by Envoy"},
		"--from emoji/vote --path /x/../api --linkerd": {"denied:", "by Linkerd's proxy", "no route of port 8080"},
		"--from tls --tcp --linkerd":                   {"denied: a connection from tls", "it requires the identity"},
	} {
		out, err := runPolicy(append([]string{"explain", "-f", samples + "/linkerd", "--to", "emoji/web:8080"},
			strings.Fields(flags)...)...)
		for _, text := range want {
			if err != nil || !strings.Contains(out, text) {
				t.Errorf("%s: %v; want %q in:\n%s", flags, err, text, out)
			}
		}
	}
}

func TestWrongLabelFailsAnAssertion(t *testing.T) {
	sample, err := filepath.Abs(samples + "/linkerd")
	file := filepath.Join(t.TempDir(), "test.yaml")
	if err == nil {
		err = os.WriteFile(file, []byte(`{apiVersion: chancery.dev/v1, kind: PolicyTest, files: ["`+sample+`"], assertions: [
  {to: "emoji/web:8080", from: emoji/vote, paths: /api, want: allow, labels: {route_name: metrics}}]}`), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if out, err := runPolicy("test", file); err == nil || !strings.Contains(out, "wanted the label route_name=metrics") {
		t.Errorf("%v:\n%s", err, out)
	}
}

func TestSimulateKnowsPortsAndServices(t *testing.T) {
	waypoint := filepath.Join(t.TempDir(), "waypoint.yaml")
	if err := os.WriteFile(waypoint, []byte(`
{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: web, namespace: emoji}, serviceAccount: web,
 gateway: {name: web, waypoint: true, services: [{kind: Service, name: menu}, {kind: Service, name: ledger}]}}
---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: closed, namespace: emoji},
 spec: {targetRefs: [{kind: Service, name: ledger}], action: DENY, rules: [{}]}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		policies, fields string
		fails            bool
	}{
		{samples + "/linkerd", `"downstream_peer_uri_san": "spiffe://cluster.local/ns/emoji/sa/vote"`, false},
		{samples + "/linkerd", `"authority": "web"`, true}, // the caller is unknown, and decides
		{waypoint, `"authority": "menu.emoji.svc.cluster.local"`, false},
		{waypoint, `"authority": "ledger.emoji.svc.cluster.local"`, true},
	} {
		log := filepath.Join(t.TempDir(), "access.log")
		if err := os.WriteFile(log, []byte(`{"method": "GET", "path": "/api", "response_code": 200, `+
			`"downstream_local_address": "10.0.0.1:8080", `+c.fields+"}\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := runPolicy("simulate", "--access-log", log, "--for", "emoji/web", "-f", c.policies, "--exit-code")
		if (err != nil) != c.fails || (c.fails && c.policies != waypoint && !strings.Contains(out, "identity")) {
			t.Errorf("%s: %v:\n%s", c.fields, err, out)
		}
	}
}

func TestManifestsHaveThePortsOfLinkerdsProxy(t *testing.T) {
	const deployment = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: shop}, spec: {template: " +
		"{metadata: {labels: {app: web}, annotations: {%s}}, spec: {containers: [{ports: [{name: %s, containerPort: 80}]}]}}}}"
	const server = "\n---\n{apiVersion: policy.linkerd.io/v1beta3, kind: Server, metadata: {name: s, namespace: shop}, " +
		"spec: {podSelector: {matchLabels: {app: web}}, port: %s, proxyProtocol: HTTP/1}}"
	for _, c := range []struct{ annotation, declared, selected, call, outcome, warning string }{
		{"", "http", "linkerd-admin", "4191 --path /metrics", "denied", ""},
		{"", "http", "linkerd-admin", "4191 --path /ready --source-ip 10.0.0.1", "allowed", ""},
		{"", "http", "linkerd-admin", "80", "allowed", ""},
		{"", "http", "linkerd-proxy", "4143", "denied", ""},
		{`config.linkerd.io/admin-port: "9991"`, "http", "linkerd-admin", "9991", "denied", ""},
		{"", "linkerd-admin", "linkerd-admin", "4191", "allowed", ""},
		{"linkerd.io/inject: disabled", "http", "linkerd-admin", "80", "allowed", `has a port named "linkerd-admin"`},
		{"", "http", "htpp", "80", "allowed", `no workload that it selects, such as shop/web, has a port named "htpp"`},
	} {
		file := filepath.Join(t.TempDir(), "all.yaml")
		if err := os.WriteFile(file, fmt.Appendf(nil, deployment+server, c.annotation, c.declared, c.selected), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := runPolicy(append([]string{"explain", "--linkerd", "--plaintext", "-f", file},
			strings.Fields("--to shop/web:"+c.call)...)...)
		if err != nil || !strings.HasPrefix(out, c.outcome) || strings.Contains(out, "does not declare") {
			t.Errorf("%+v: %v:\n%s", c, err, out)
		}
		out, err = runPolicy("check", "--strict", file)
		if (err != nil) != (c.warning != "") || !strings.Contains(out, c.warning) {
			t.Errorf("%+v: %v:\n%s", c, err, out)
		}
	}
}
