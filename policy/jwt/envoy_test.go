package jwt_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/test/process"
)

// object is a JSON object in an Envoy config.
type object = map[string]any

// provider returns the jwt_authn provider for a rule, as Istio writes it. It duplicates policy/envoy on purpose, so
// that the verifier is compared with the filter independently of that package.
func provider(r policy.JWTRule) object {
	p := object{
		"issuer": r.Issuer, "local_jwks": object{"inline_string": r.JWKS}, "payload_in_metadata": "payload",
		"forward":                       r.ForwardOriginalToken,
		"normalize_payload_in_metadata": object{"space_delimited_claims": append([]string{"permission", "scope"}, r.SpaceDelimitedClaims...)},
	}
	if len(r.Audiences) > 0 {
		p["audiences"] = r.Audiences
	}
	var headers []object
	for _, h := range r.FromHeaders {
		headers = append(headers, object{"name": h.Name, "value_prefix": h.Prefix})
	}
	if headers != nil {
		p["from_headers"] = headers
	}
	if r.FromParams != nil {
		p["from_params"] = r.FromParams
	}
	if r.FromCookies != nil {
		p["from_cookies"] = r.FromCookies
	}
	if r.OutputPayloadToHeader != "" {
		p["forward_payload_header"] = r.OutputPayloadToHeader
	}
	var claims []object
	for _, c := range r.OutputClaimToHeaders {
		claims = append(claims, object{"header_name": c.Header, "claim_name": c.Claim})
	}
	if claims != nil {
		p["claim_to_headers"] = claims
	}
	return p
}

// filter is the filter's configuration of all rules.
func filter(rules []policy.JWTRule) object {
	rules = slices.Clone(rules)
	slices.SortStableFunc(rules, func(a, b policy.JWTRule) int { return strings.Compare(a.Issuer, b.Issuer) })
	providers := object{}
	var either, each []object
	for i, r := range rules {
		name := object{"provider_name": fmt.Sprintf("origins-%d", i)}
		providers[fmt.Sprintf("origins-%d", i)] = provider(r)
		if r.Required {
			each = append(each, name)
			continue
		}
		either = append(either, name)
		each = append(each, object{"requires_any": object{"requirements": []object{name, {"allow_missing": object{}}}}})
	}
	requires := each[0]
	if len(rules) > 1 && len(either) < len(rules) {
		requires = object{"requires_all": object{"requirements": each}}
	} else if len(rules) > 1 {
		requires = object{"requires_any": object{"requirements": append(either, object{"requires_all": object{"requirements": each}})}}
	}
	return object{
		"@type":     "type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication",
		"providers": providers, "bypass_cors_preflight": true,
		"rules": []object{{"match": object{"prefix": "/"}, "requires": requires}},
	}
}

// listener returns a listener that accepts requests on a Unix socket and forwards them to the echo server.
func listener(name, path string, rules []policy.JWTRule) object {
	manager := object{
		"@type":       "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
		"stat_prefix": "in", "codec_type": "HTTP1",
		"http_filters": []object{
			{"name": "jwt", "typed_config": filter(rules)},
			{"name": "router", "typed_config": object{"@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router", "suppress_envoy_headers": true}},
		},
		"route_config": object{"virtual_hosts": []object{{
			"name": "all", "domains": []string{"*"},
			"routes": []object{{"match": object{"prefix": "/"}, "route": object{"cluster": "echo"}}},
			"request_headers_to_add": []object{{"header": object{
				"key": "x-claims", "value": "%DYNAMIC_METADATA(envoy.filters.http.jwt_authn:payload)%",
			}}},
		}}},
	}
	return object{
		"name": name, "address": object{"pipe": object{"path": path}},
		"filter_chains": []object{{"filters": []object{{"name": "http", "typed_config": manager}}}},
	}
}

// echoed is the request as the workload received it.
type echoed struct {
	Path    string
	Headers http.Header
}

// proxies is an Envoy with a listener for each list of rules.
type proxies struct {
	clients map[string]*http.Client
}

func startProxies(t *testing.T, rules map[string][]policy.JWTRule) *proxies {
	t.Helper()
	envoy := process.Tool(t, "envoy")
	dir, err := os.MkdirTemp("", "jwt") // a socket's path must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	echo := must(net.Listen("unix", filepath.Join(dir, "echo")))
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		json.NewEncoder(w).Encode(echoed{r.RequestURI, r.Header})
	})}
	go server.Serve(echo)
	t.Cleanup(func() { server.Close() })
	var listeners []object
	p := &proxies{clients: map[string]*http.Client{}}
	for i, name := range slices.Sorted(maps.Keys(rules)) {
		path := filepath.Join(dir, fmt.Sprint(i))
		listeners = append(listeners, listener(name, path, rules[name]))
		transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		}}
		t.Cleanup(transport.CloseIdleConnections)
		p.clients[name] = &http.Client{Transport: transport}
	}
	config := object{
		"static_resources": object{
			"listeners": listeners,
			"clusters": []object{{"name": "echo", "load_assignment": object{"cluster_name": "echo", "endpoints": []object{{
				"lb_endpoints": []object{{"endpoint": object{"address": object{"pipe": object{"path": filepath.Join(dir, "echo")}}}}},
			}}}}},
		},
		"admin": object{"address": object{"pipe": object{"path": filepath.Join(dir, "admin")}}},
	}
	file := filepath.Join(dir, "envoy.json")
	if err := os.WriteFile(file, must(json.Marshal(config)), 0o600); err != nil {
		t.Fatal(err)
	}
	e := process.StartEnvoy(t, envoy, file, "--service-node", "n", "--service-cluster", "c")
	for _, client := range p.clients {
		e.WaitFor(t, process.Timeout, "takes requests", func() error {
			resp, err := client.Get("http://envoy/")
			if err != nil {
				return err
			}
			return resp.Body.Close()
		})
	}
	return p
}

// ask sends a request, and returns the response's status and body, and the request as the workload received it.
func (p *proxies) ask(t *testing.T, name string, r *policy.Request) (int, string, echoed) {
	t.Helper()
	req, err := http.NewRequest(r.Method, "http://"+r.Host+r.Path, nil)
	if err != nil {
		t.Fatal(err)
	}
	for k, v := range r.Headers {
		for i := range v {
			v[i] = strings.TrimSpace(v[i]) // as HTTP does
		}
		req.Header[http.CanonicalHeaderKey(k)] = v
	}
	resp, err := p.clients[name].Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	var e echoed
	if resp.StatusCode == http.StatusOK {
		if err := json.Unmarshal(body, &e); err != nil {
			t.Fatalf("%v: %s", err, body)
		}
	}
	return resp.StatusCode, string(body), e
}

// compare checks that the proxy and the verifier agree on a request, and reports whether it was accepted.
func compare(t *testing.T, p *proxies, name string, v *jwt.Verifier, r *policy.Request, what string) bool {
	t.Helper()
	status, body, came := p.ask(t, name, r)
	mine := *r
	headers := maps.Clone(r.Headers)
	outcome := v.Verify(&mine, time.Now())
	if !reflect.DeepEqual(headers, r.Headers) {
		t.Fatalf("%s: the caller's headers were changed", what)
	}
	if status == http.StatusOK {
		if outcome.Status != 0 || mine.BadToken != "" || mine.MissingToken != nil {
			t.Errorf("%s: Envoy took it, we did not: %d %s\n%v %v", what, outcome.Status, mine.BadToken, r.Path, r.Headers)
			return true
		}
	} else {
		missing := mine.MissingToken != nil
		if outcome.Status != status || missing == (mine.BadToken != "") || mine.Claims != nil ||
			missing != (body == "Jwt is missing") {
			t.Errorf("%s: Envoy refused with %d %s, we said %d %q\n%v %v", what, status, body, outcome.Status, mine.BadToken, r.Path, r.Headers)
		}
		return false
	}
	var claims map[string]any
	if text := came.Headers.Get("x-claims"); text != "" && text != "-" {
		if err := json.Unmarshal([]byte(text), &claims); err != nil {
			t.Fatalf("%s: %v: %s", what, err, text)
		}
	}
	var ours map[string]any
	if mine.Claims != nil {
		if err := json.Unmarshal(must(json.Marshal(mine.Claims)), &ours); err != nil {
			t.Fatal(err)
		}
	}
	if !reflect.DeepEqual(claims, ours) {
		t.Errorf("%s: claims: Envoy has %v, we have %v", what, claims, ours)
	}
	for h := range headerNames(r, &mine, came) {
		a := strings.Join(came.Headers.Values(h), ",")
		b := strings.Join(mine.Headers[h], ",")
		if a != b {
			t.Errorf("%s: header %s is %q with Envoy, %q with us", what, h, a, b)
		}
	}
	for _, param := range outcome.RemoveParams {
		if strings.Contains(came.Path, param+"=") {
			t.Errorf("%s: Envoy forwards the parameter %s, we do not: %s", what, param, came.Path)
		}
	}
	return true
}

// headerNames returns the names of the headers that tests send or rules add.
func headerNames(r, mine *policy.Request, came echoed) map[string]bool {
	names := map[string]bool{"authorization": true}
	for _, m := range []map[string][]string{r.Headers, mine.Headers} {
		for h := range m {
			names[h] = true
		}
	}
	for h := range came.Headers {
		if h = strings.ToLower(h); strings.HasPrefix(h, "x-out") {
			names[h] = true
		}
	}
	return names
}
