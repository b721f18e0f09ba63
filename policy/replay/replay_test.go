package replay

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

const curl = "spiffe://td/ns/default/sa/curl"

func show(r *Record) string {
	return fmt.Sprintf("%s|%d|%t|%s %t|%s %s %s|%s|%s %s %s|%v|%v %t|%s %t|%s", r.Workload, r.Port, r.TCP, r.Peer, r.PeerKnown, r.Source, r.Remote, r.Destination, r.ServerName, r.Method, r.Path, r.Host,
		r.Headers, r.Claims, r.ClaimsKnown, r.Then, r.BadToken, r.By)
}

// TestParse checks parsing of HTTP and TCP access log lines in JSON (with Istio's and Chancery's field names), Envoy's
// default text format, and Istio's text format.
func TestParse(t *testing.T) {
	for line, want := range map[string]string{
		`{"workload":"web","namespace":"shop","method":"GET","path":"/a?b","authority":"h","response_code":200,"response_code_details":"via_upstream","downstream_peer_uri_san":"` + curl + `,spiffe://x/y","downstream_remote_address":"10.0.0.9:1","downstream_direct_remote_address":"10.0.0.1:2","downstream_local_address":"10.0.0.2:15006","upstream_host":"10.0.0.2:8080","requested_server_name":"s","x_forwarded_for":"10.0.0.9","headers":{"X-A":"b","x-none":null},"claims":{"iss":"i"}}`: "shop/web|8080|false|" + curl + " true|10.0.0.1 10.0.0.9 10.0.0.2|s|GET /a?b h|map[x-a:[b] x-forwarded-for:[10.0.0.9] x-none:[]]|map[iss:i] true|allow false|",
		`{"method":"GET","path":"/","authority":"h","response_code":"403","response_code_details":"rbac_access_denied_matched_policy[ns[foo]-policy[x]-rule[0]]","downstream_peer_uri_san":"-","x_forwarded_for":null,"downstream_remote_address":"10.0.0.9:1","upstream_cluster":"inbound|9080||","claims":null}`:                                                                                                                                                                                   "|9080|false| true|10.0.0.9 10.0.0.9 invalid IP||GET / h|map[x-forwarded-for:[]]|map[] true|deny false|ns[foo]-policy[x]-rule[0]",
		`{"method":"GET","path":"/","response_code":401,"response_code_details":"jwt_authn_access_denied{Jwt_is_expired}"}`:                                                                                         "|0|false| false|invalid IP invalid IP invalid IP||GET / |map[]|map[] false|deny true|",
		`{"method":"GET","path":"/","response_code":403}`:                                                                                                                                                           "|0|false| false|invalid IP invalid IP invalid IP||GET / |map[]|map[] false|unclear false|",
		`{"method":"GET","path":"/","response_code":403,"response_flags":"UAEX"}`:                                                                                                                                   "|0|false| false|invalid IP invalid IP invalid IP||GET / |map[]|map[] false|deny false|",
		`{"method":"GET","path":"/","response_code":403,"response_code_details":"via_upstream"}`:                                                                                                                    "|0|false| false|invalid IP invalid IP invalid IP||GET / |map[]|map[] false|allow false|",
		`{"method":null,"path":null,"response_code":0,"connection_termination_details":"rbac_access_denied_matched_policy[none]","downstream_local_address":"[2001:db8::1]:27017"}`:                                 "|27017|true| false|invalid IP invalid IP 2001:db8::1||  |map[]|map[] false|deny false|none",
		`[2026-11-30T10:00:00.000Z] "POST /x?y HTTP/1.1" 200 - 0 12 3 2 "-" "curl/8 (x)" "id" "h:80" "10.0.0.2:8080"`:                                                                                               "|8080|false| false|invalid IP invalid IP invalid IP||POST /x?y h:80|map[user-agent:[curl/8 (x)] x-forwarded-for:[] x-request-id:[id]]|map[] false|allow false|",
		`[2026-11-30T10:00:00.000Z] "GET /h HTTP/1.1" 403 - rbac_access_denied_matched_policy[none] - "-" 0 19 0 - "-" "curl/8" "id" "h" "-" inbound|8000|| - 10.0.0.2:8000 10.0.0.9:4 outbound_.8000_._.h default`: "|8000|false| false|10.0.0.9 10.0.0.9 10.0.0.2|outbound_.8000_._.h|GET /h h|map[user-agent:[curl/8] x-forwarded-for:[] x-request-id:[id]]|map[] false|deny false|none",
		`[2026-11-30T10:00:00.000Z] "- - -" 0 - - - "-" 0 19 0 - "-" "-" "-" "-" "10.0.0.2:27017" inbound|27017|| - 10.0.0.2:27017 10.0.0.9:4 - -`:                                                                  "|27017|true| false|10.0.0.9 10.0.0.9 10.0.0.2||  |map[user-agent:[] x-forwarded-for:[] x-request-id:[]]|map[] false|allow false|",
	} {
		r, err := Parse([]byte(line))
		if err != nil {
			t.Errorf("%s: %v", line, err)
			continue
		}
		if got := show(r); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", line, got, want)
		}
	}
}

// TestParseRefuses checks that a malformed line causes an error that gives the reason.
func TestParseRefuses(t *testing.T) {
	for line, want := range map[string]string{
		"junk":                             "it has 1 field; Envoy's default format has 13 and Istio's has 22; use JSON for any other format",
		"{":                                "not a JSON object",
		`{"method":3}`:                     "method should be a string",
		`{"path":"/","response_code":200}`: "it has a path but no method",
		`{"method":"GET","path":"/","downstream_peer_uri_san":"nobody"}`: "downstream_peer_uri_san:",
		`{"method":"GET","path":"/","headers":{"a":3}}`:                  "headers.a should be a string",
		`[t] "GET / HTTP/1.1`:                             `a " is missing`,
		`[t] "GET /" 200 - 0 12 3 2 "-" "c" "id" "h" "-"`: "should be METHOD PATH PROTOCOL",
	} {
		if _, err := Parse([]byte(line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", line, err, want)
		}
	}
	if _, err := Parse([]byte(strings.Repeat("x", MaxLine+1))); err == nil {
		t.Error("a line too long is taken")
	}
}

func judge(t *testing.T, text string) *Judge {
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
	e, err := policy.NewEffective(sets[0])
	if err != nil {
		t.Fatal(err)
	}
	own, err := trust.ParseDomain("td")
	if err != nil {
		t.Fatal(err)
	}
	return NewJudge(e, own, nil)
}

// TestJudge checks that a log line gets a decision if its missing fields cannot affect the outcome, and that the
// verdict names those fields otherwise.
func TestJudge(t *testing.T) {
	authz := func(action, rule string) string {
		return fmt.Sprintf("{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: a, namespace: shop}, spec: {action: %s, rules: [%s]}}", action, rule)
	}
	const (
		full  = `{"method":"GET","path":"/a","authority":"h","response_code":200,"response_code_details":"via_upstream","downstream_peer_uri_san":"` + curl + `","downstream_direct_remote_address":"10.0.0.1:2","downstream_remote_address":"10.0.0.1:2","upstream_host":"10.0.0.2:80","requested_server_name":"s"}`
		plain = `{"method":"GET","path":"/a","authority":"h","response_code":200,"response_code_details":"via_upstream","upstream_host":"10.0.0.2:80"}`
	)
	const tokens = "\n---\n{apiVersion: security.istio.io/v1, kind: RequestAuthentication, metadata: {name: r, namespace: shop}, spec: {jwtRules: [{issuer: i}]}}"
	required := strings.Replace(tokens, "{issuer: i}", "{issuer: i, presence: REQUIRED}, {issuer: j, fromParams: [j]}", 1)
	with := func(claims string) string { return strings.TrimSuffix(full, "}") + `,"claims":` + claims + "}" }
	for _, c := range []struct{ policies, line, want, lacks string }{
		{required, with("null"), "deny", ""},
		{required, with(`{"iss":"i"}`), "allow", ""},
		{required, with(`{"iss":"j"}`), "", "the required token from i"},
		{required, full, "", "the token's claims (claims)"},
		{tokens, `{"method":"GET","path":"/","response_code":401,"response_code_details":"jwt_authn_access_denied{Jwt_is_missing}","upstream_host":"1.1.1.1:80","claims":null}`, "allow", ""},
		{authz("ALLOW", `{to: [{operation: {methods: [GET]}}]}`), plain, "allow", ""},
		{authz("ALLOW", `{to: [{operation: {methods: [PUT]}}]}`), plain, "deny", ""},
		{authz("ALLOW", `{from: [{source: {principals: ["td/ns/default/sa/curl"]}}]}`), full, "allow", ""},
		{authz("ALLOW", `{from: [{source: {principals: ["td/ns/default/sa/curl"]}}]}`), plain, "", "the caller's identity (downstream_peer_uri_san)"},
		{authz("ALLOW", `{from: [{source: {principals: ["td/ns/default/sa/curl"]}}], to: [{operation: {paths: ["/b"]}}]}`), plain, "deny", ""},
		{authz("ALLOW", `{when: [{key: "request.headers[v]", values: ["1"]}]}`), full, "", "header v (headers)"},
		{authz("ALLOW", `{when: [{key: "request.headers[v]", values: ["1"]}]}`), strings.TrimSuffix(full, "}") + `,"headers":{"v":"1"}}`, "allow", ""},
		{authz("ALLOW", `{when: [{key: "request.headers[v]", values: ["1"]}]}`), strings.TrimSuffix(full, "}") + `,"headers":{"v":null}}`, "deny", ""},
		{authz("ALLOW", `{from: [{source: {ipBlocks: ["10.0.0.0/8"]}}]}`), full, "allow", ""},
		{authz("ALLOW", `{from: [{source: {ipBlocks: ["10.0.0.0/8"]}}]}`), plain, "", "the direct peer's address"},
		{authz("ALLOW", `{from: [{source: {remoteIpBlocks: ["11.0.0.0/8"]}}]}`), plain, "", "the client's address"},
		{authz("ALLOW", `{when: [{key: connection.sni, values: ["s"]}]}`), full, "allow", ""},
		{authz("ALLOW", `{when: [{key: connection.sni, values: ["s"]}]}`), plain, "", "the TLS server name"},
		{authz("ALLOW", `{from: [{source: {requestPrincipals: ["*"]}}]}`) + tokens, full, "", "the token's claims (claims)"},
		{authz("ALLOW", `{from: [{source: {requestPrincipals: ["*"]}}]}`) + tokens, strings.TrimSuffix(full, "}") + `,"claims":{"iss":"i","sub":"s"}}`, "allow", ""},
		{authz("ALLOW", `{from: [{source: {requestPrincipals: ["*"]}}]}`) + tokens, strings.TrimSuffix(full, "}") + `,"claims":null}`, "deny", ""},
		{"{}\n" + tokens, `{"method":"GET","path":"/","response_code":401,"response_code_details":"jwt_authn_access_denied{Jwt_is_expired}","upstream_host":"1.1.1.1:80"}`, "deny", ""},
		{"{}\n---\n{apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: p, namespace: shop}, spec: {mtls: {mode: STRICT}}}", plain, "", "the caller's identity"},
	} {
		r, err := Parse([]byte(c.line))
		if err != nil {
			t.Fatal(err)
		}
		v := judge(t, strings.TrimPrefix(c.policies, "{}\n")).Decide(r, 0)
		if c.lacks != "" {
			if !strings.Contains(strings.Join(v.Lacks, "; "), c.lacks) {
				t.Errorf("%s\n%s: %+v, should lack %s", c.policies, c.line, v, c.lacks)
			}
			continue
		}
		if len(v.Lacks) > 0 || string(v.Decision.Outcome) != c.want {
			t.Errorf("%s\n%s: %+v, want %s", c.policies, c.line, v, c.want)
		}
	}
}

// TestJudgeIsBounded checks that a line that lacks many relevant fields is reported as undecidable, without trying
// every combination of their values.
func TestJudgeIsBounded(t *testing.T) {
	var when []string
	for i := range 20 {
		when = append(when, fmt.Sprintf(`{key: "request.headers[h%d]", values: ["1"]}`, i))
	}
	j := judge(t, "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: a, namespace: shop}, spec: {rules: [{when: ["+strings.Join(when, ", ")+"]}]}}")
	r, err := Parse([]byte(`{"method":"GET","path":"/","response_code":200,"response_code_details":"via_upstream","downstream_peer_uri_san":"-","upstream_host":"1.1.1.1:80"}`))
	if err != nil {
		t.Fatal(err)
	}
	if v := j.Decide(r, 0); len(v.Lacks) != 20 {
		t.Errorf("%+v", v)
	}
}

// FuzzParse checks that no line makes Parse panic, and that every parsed record has an outcome.
func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"method":"GET","path":"/","headers":{"a":null},"claims":{"a":[1]}}`))
	f.Add([]byte(`[t] "GET / HTTP/1.1" 200 - 0 12 3 2 "-" "c" "id" "h" "-"`))
	f.Fuzz(func(t *testing.T, line []byte) {
		r, err := Parse(line)
		if err == nil && r.Then == "" {
			t.Error("it does not say what became of it")
		}
	})
}
