package policy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const simulatedShop = `
{apiVersion: apps/v1, kind: Deployment, metadata: {name: rpc, namespace: shop}, spec: {template:
 {metadata: {labels: {app: rpc}}, spec: {containers: [{name: rpc, ports: [{containerPort: 9000}]}]}}}}
---
{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: rpc, namespace: shop},
 spec: {rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/client]}}]}]}}`

// injectedLine returns an injected proxy's entry for a request of an account.
func injectedLine(account, more string) string {
	return `{"authority":"rpc:9000","chain":"mtls-http","direction":"inbound","downstream_local_address":"10.0.0.5:9000",` +
		`"downstream_peer_uri_san":"spiffe://cluster.local/ns/shop/sa/` + account + `","method":"POST","namespace":"shop",` +
		`"path":"/Get",` + more + `,"start_time":"2027-01-09T14:00:24.364Z","workload":"rpc-559cfbcbc9-dxkdl"}`
}

func TestSimulateReadsWhatKubectlPrints(t *testing.T) {
	allowed := injectedLine("client", `"response_code":200,"response_code_details":"via_upstream"`)
	proxy := []string{
		`time=2027-01-09T14:00:21.872Z level=WARN msg="probe failed" protocol=grpc port=9000`,
		`{"time":"2027-01-09T14:00:21.872Z","level":"WARN","msg":"probe failed","method":"GET"}`,
		`[2027-01-09 14:00:22.100][1][warning][config] [source/common/config/grpc_stream.h:176] stream closed: 13`,
		allowed,
		`{"destination":"db","direction":"outbound","start_time":"2027-01-09T14:00:24.364Z","status":200}`,
		`{"chain":"plain-tcp","direction":"inbound","event":"open","start_time":"2027-01-09T14:00:24.364Z"}`,
		injectedLine("thief", `"response_code":503,"revoked":"the client's certificate is revoked"`),
		injectedLine("client", `"response_code":403,"response_code_details":"rbac_access_denied_matched_policy`+
			`[caller-is-revoked:ns[istio-system]-policy[chancery:revoked-identities]-rule[0]]"`),
	}
	application := []string{"Listening on :9000", `{"method":"GET","path":"/","status":200}`, "{", `[INFO] "ready`}
	prefixed := func(prefix string, lines []string) string { return prefix + strings.Join(lines, "\n"+prefix) + "\n" }
	const at, unchanged = "2027-01-09T14:00:24.364123456Z ", "1 line: 0 newly denied, 0 newly allowed, 1 unchanged"
	own := prefixed("", proxy)
	for name, c := range map[string]struct{ log, want, err string }{
		"the proxy's container": {own, unchanged, ""},
		"--timestamps":          {prefixed(at, append(proxy, "")), unchanged, ""},
		"--all-containers":      {prefixed("", application) + own + prefixed("", application), "15 other lines", ""},
		"all flags": {prefixed("[pod/rpc-559cfbcbc9-dxkdl/chancery-proxy] "+at, proxy) +
			prefixed("[pod/rpc-559cfbcbc9-dxkdl/rpc] "+at, application), unchanged, ""},
		"an open stream": {
			own + injectedLine("pool", `"event":"would_close","response_code":0`), "1 x POST /Get from", "differs for 1 request",
		},
		"a line without its end":   {own + allowed[:30], "line 9: not a JSON object", "1 of 2 lines could not be parsed"},
		"a line without its start": {allowed[len(allowed)-60:] + "\n" + own, "line 1: ", "1 of 2 lines could not be parsed"},
		"no entry":                 {prefixed("", proxy[:3]), "", "has no inbound request"},
		"another file":             {prefixed("", application), "", "no line could be parsed"},
	} {
		dir := t.TempDir()
		for file, content := range map[string]string{"shop.yaml": simulatedShop, "log": c.log} {
			if err := os.WriteFile(filepath.Join(dir, file), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		out, err := runPolicy("simulate", "--exit-code", "-f", dir+"/shop.yaml", "--access-log", dir+"/log")
		if !strings.Contains(out, c.want) || (err == nil) != (c.err == "") || (err != nil && !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: %v:\n%s", name, err, out)
		}
	}
}
