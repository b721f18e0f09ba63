package envoy_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	authv3 "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// authorizer is an ext_authz provider that allows requests with the header x-ok, and records each call.
type authorizer struct {
	authv3.UnimplementedAuthorizationServer
	port uint16

	mu    sync.Mutex // guards asked
	asked []string   // paths
}

func (a *authorizer) Check(_ context.Context, r *authv3.CheckRequest) (*authv3.CheckResponse, error) {
	h := r.GetAttributes().GetRequest().GetHttp()
	a.mu.Lock()
	a.asked = append(a.asked, h.GetPath())
	a.mu.Unlock()
	if h.GetHeaders()["x-ok"] == "" {
		return &authv3.CheckResponse{Status: &status.Status{Code: int32(codes.PermissionDenied)}}, nil
	}
	return &authv3.CheckResponse{Status: &status.Status{}}, nil
}

func (a *authorizer) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.asked)
}

func serve(t *testing.T) *authorizer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	a := &authorizer{port: uint16(l.Addr().(*net.TCPAddr).Port)}
	s := grpc.NewServer()
	authv3.RegisterAuthorizationServer(s, a)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return a
}

func path(texts ...string) []policy.Rule {
	m := policy.Match{Field: policy.FieldPath}
	for _, text := range texts {
		m.Values = append(m.Values, policy.StringValue(text))
	}
	return []policy.Rule{{To: []policy.Clause{{m}}}}
}

func inboundAuthorization(name string, action policy.Action, provider string, rules []policy.Rule) *policy.Authorization {
	return &policy.Authorization{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: name}, Action: action, Provider: provider, Rules: rules}
}

// Only the provider that a CUSTOM policy names is asked about the requests that it matches. That also holds for the
// extensions that an agent serves, which can call only one provider: the matches of the others are denied. "a" and
// "a-b" are distinct.
func TestProviders(t *testing.T) {
	w := newProtectedWorkload(t)
	a := serve(t)
	b := serve(t)
	m := mesh
	m.SeveralProviders = true
	m.Providers = map[string]policy.Provider{
		"a":   {Type: "grpc", Service: "127.0.0.1", Port: a.port, Timeout: 10 * time.Second, StatusOnError: 503},
		"a-b": {Type: "grpc", Service: "127.0.0.1", Port: b.port, Timeout: 10 * time.Second, StatusOnError: 503},
	}
	set := &policy.Set{Workload: httpbin, Mesh: m, Peer: policy.PeerModes{Mode: policy.Permissive}, Authorizations: []*policy.Authorization{
		inboundAuthorization("by-a", policy.Custom, "a", path("/a", "/both")), inboundAuthorization("by-b", policy.Custom, "a-b", path("/b", "/both")),
		inboundAuthorization("deny", policy.Deny, "", path("/never")),
	}}
	own := w.listener(t, set, envoy.ListenerOptions{Protocol: envoy.ProtocolHTTP, Upstream: "workload-http"})
	e, err := policy.NewEffective(set)
	if err != nil {
		t.Fatal(err)
	}
	config, err := envoy.Compile(e, envoy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	named := w.listener(t, &policy.Set{Workload: httpbin, Mesh: mesh, Peer: policy.PeerModes{Mode: policy.Permissive}},
		envoy.ListenerOptions{Protocol: envoy.ProtocolHTTP, Upstream: "workload-http"})
	withExtensions(t, named, config)
	var clusters []json.RawMessage
	for _, c := range config.Clusters {
		j, err := envoy.JSON(c)
		if err != nil {
			t.Fatal(err)
		}
		clusters = append(clusters, j)
	}
	w.start(t, []*listenerv3.Listener{own, named}, clusters...)

	for _, c := range []struct {
		listener *listenerv3.Listener
		path     string
		ok       bool // whether to send x-ok
		want     int
		a, b     int // expected calls to each provider
	}{
		{own, "/", false, 200, 0, 0},
		{own, "/a", false, 403, 1, 0},
		{own, "/a", true, 200, 1, 0},
		{own, "/b", true, 200, 0, 1},
		{own, "/b", false, 403, 0, 1},
		{own, "/both", true, 200, 1, 1},
		{own, "/never", true, 403, 0, 0},
		{named, "/", false, 200, 0, 0},
		{named, "/a", false, 403, 1, 0},
		{named, "/a", true, 200, 1, 0},
		{named, "/b", true, 403, 0, 0},
		{named, "/both", true, 403, 0, 0},
		{named, "/never", true, 403, 0, 0},
	} {
		askedA := a.count()
		askedB := b.count()
		header := http.Header{}
		if c.ok {
			header.Set("x-ok", "1")
		}
		got := statusOf(t, addressOf(c.listener), c.path, header)
		if got != c.want || a.count()-askedA != c.a || b.count()-askedB != c.b {
			t.Errorf("%s%s, ok %v: status %d, a asked %d times, b %d; expected %d, %d, %d", c.listener.Name, c.path, c.ok, got,
				a.count()-askedA, b.count()-askedB, c.want, c.a, c.b)
		}
	}
}

// A proxy can have a CUSTOM policy's rules while its ext_authz filter is still the placeholder.
func TestThePlaceholderProviderDenies(t *testing.T) {
	w := newProtectedWorkload(t)
	m := mesh
	m.Providers = map[string]policy.Provider{"a": {Type: "grpc", Service: "a.x", Port: 1}}
	l := w.listener(t, &policy.Set{Workload: httpbin, Mesh: mesh, Peer: policy.PeerModes{Mode: policy.Permissive}},
		envoy.ListenerOptions{Protocol: envoy.ProtocolHTTP, Upstream: "workload-http"})
	e := pkitest.Must(policy.NewEffective(&policy.Set{
		Workload: httpbin, Mesh: m, Peer: policy.PeerModes{Mode: policy.Permissive},
		Authorizations: []*policy.Authorization{inboundAuthorization("by-a", policy.Custom, "a", path("/a"))},
	}))
	withExtensions(t, l, pkitest.Must(envoy.Compile(e, envoy.Options{})))
	placeholder := pkitest.Must(envoy.Idle().ECDS())[envoy.HTTPExtAuthz].TypedConfig
	for _, chain := range l.FilterChains {
		if h := new(hcmv3.HttpConnectionManager); chain.Filters[0].GetTypedConfig().UnmarshalTo(h) == nil {
			h.HttpFilters[2].ConfigType = &hcmv3.HttpFilter_TypedConfig{TypedConfig: placeholder}
			chain.Filters[0].ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: pkitest.Must(envoy.Pack(h))}
		}
	}
	w.start(t, []*listenerv3.Listener{l})
	for path, want := range map[string]int{"/": 200, "/a": 403} {
		if got := statusOf(t, addressOf(l), path, http.Header{}); got != want {
			t.Errorf("%s: status %d, want %d", path, got, want)
		}
	}
}

// statusOf returns the status code of a plaintext GET request.
func statusOf(t *testing.T, address, path string, header http.Header) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header = header
	res, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 20 * time.Second}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	res.Body.Close()
	return res.StatusCode
}

// TestUnknownKeys checks that, if an issuer's JWKS is missing, empty or malformed, Envoy still loads the config,
// rejects tokens, and allows requests without one.
func TestUnknownKeys(t *testing.T) {
	w := newProtectedWorkload(t)
	keys := []string{"", "no json", `{"keys":[]}`, `{"keys":[{"kty":"RSA"},{"kty":"?"},{"kty":"EC","crv":"P-256","x":"AA","y":"AA"},3]}`}
	var listeners []*listenerv3.Listener
	for _, k := range keys {
		listeners = append(listeners, w.listener(t, &policy.Set{Workload: httpbin, Mesh: mesh, Peer: policy.PeerModes{Mode: policy.Permissive},
			Requests: []*policy.RequestAuthentication{{Rules: []policy.JWTRule{{Issuer: "https://a", JWKS: k}, {Issuer: "https://b", JWKS: k}}}}},
			envoy.ListenerOptions{Protocol: envoy.ProtocolHTTP, Upstream: "workload-http"}))
	}
	w.start(t, listeners)
	part := func(s string) string { return base64.RawURLEncoding.EncodeToString([]byte(s)) }
	for i, l := range listeners {
		if got := statusOf(t, addressOf(l), "/", nil); got != 200 {
			t.Errorf("keys %q: status %d without a token", keys[i], got)
		}
		for _, head := range []string{`{"alg":"ES256","kid":"nobody"}`, `{"alg":"none"}`, `{"alg":"HS256"}`} {
			for _, issuer := range []string{"https://a", "https://b", "https://other"} {
				token := part(head) + "." + part(fmt.Sprintf(`{"iss":%q,"sub":"s","exp":9999999999}`, issuer)) + "." + part(fmt.Sprintf("%064d", 1))
				if got := statusOf(t, addressOf(l), "/", http.Header{"Authorization": {"Bearer " + token}}); got != 401 {
					t.Errorf("keys %q: status %d with a token %s of %s that nobody signed", keys[i], got, head, issuer)
				}
			}
		}
	}
}

// TestD26PeerInRBAC checks that, with PeerInRBAC (for listeners that Chancery does not generate), the filters deny
// peers without an identity on STRICT ports. Options.Port overrides the port that Envoy listens on. Before policies are
// known, everything is denied.
func TestD26PeerInRBAC(t *testing.T) {
	w := newProtectedWorkload(t)
	ref := policy.Ref{Kind: "PeerAuthentication", Namespace: "foo", Name: "peer"}
	modes := policy.PeerModes{Mode: policy.Strict, From: &ref, Ports: map[uint16]policy.Mode{81: policy.Permissive, 82: policy.Strict}, PortsFrom: &ref}
	e, err := policy.NewEffective(&policy.Set{Workload: httpbin, Mesh: mesh, Peer: modes})
	if err != nil {
		t.Fatal(err)
	}
	of := func(o envoy.Options) *envoy.Config {
		c, err := envoy.Compile(e, o)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	cases := []struct {
		name        string
		config      *envoy.Config
		plain, mtls string
	}{
		{"its own port", of(envoy.Options{PeerInRBAC: true}), "-", "http"},
		{"as port 80", of(envoy.Options{PeerInRBAC: true, Port: 80}), "-", "http"},
		{"as port 81", of(envoy.Options{PeerInRBAC: true, Port: 81}), "http", "http"},
		{"as port 82", of(envoy.Options{PeerInRBAC: true, Port: 82}), "-", "http"},
		{"not in RBAC", of(envoy.Options{}), "http", "http"},
		{"nothing known", envoy.Nothing(), "-", "-"},
	}
	var listeners []*listenerv3.Listener
	for _, c := range cases {
		l := w.listener(t, &policy.Set{Workload: httpbin, Mesh: mesh, Peer: policy.PeerModes{Mode: policy.Permissive}},
			envoy.ListenerOptions{Protocol: envoy.ProtocolHTTP, Upstream: "workload-http"})
		withExtensions(t, l, c.config)
		listeners = append(listeners, l)
	}
	w.start(t, listeners)
	for i, c := range cases {
		for client, want := range map[string]string{"plain": c.plain, "mesh http": c.mtls} {
			if got, err := w.ask(addressOf(listeners[i]), client, true); got != want {
				t.Errorf("%s, %s: got %s (%v), expected %s", c.name, client, got, err, want)
			}
		}
	}
}

// TestPortOfWorkload checks that port rules match ListenerOptions.Port, the workload's port, rather than the port that
// Envoy listens on.
func TestPortOfWorkload(t *testing.T) {
	w := newProtectedWorkload(t)
	rules := []policy.Rule{{To: []policy.Clause{{{Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: 80}}}}}}}
	set := &policy.Set{Workload: httpbin, Mesh: mesh, Peer: policy.PeerModes{Mode: policy.Permissive},
		Authorizations: []*policy.Authorization{inboundAuthorization("deny", policy.Deny, "", rules)}}
	at80 := w.listener(t, set, envoy.ListenerOptions{Protocol: envoy.ProtocolHTTP, Upstream: "workload-http", Port: 80})
	at81 := w.listener(t, set, envoy.ListenerOptions{Protocol: envoy.ProtocolHTTP, Upstream: "workload-http", Port: 81})
	w.start(t, []*listenerv3.Listener{at80, at81})
	for l, want := range map[*listenerv3.Listener]int{at80: 403, at81: 200} {
		if got := statusOf(t, addressOf(l), "/", nil); got != want {
			t.Errorf("%s: status %d, expected %d", l.Name, got, want)
		}
	}
}

// TestServerFirst checks that a denied client receives nothing from a server-first workload unless ServerFirst is set,
// and that an allowed client receives everything.
func TestServerFirst(t *testing.T) {
	w := newProtectedWorkload(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { // sends a greeting, then echoes
				defer c.Close()
				io.WriteString(c, "hello ")
				io.Copy(c, io.LimitReader(c, int64(len("data"))))
			}()
		}
	}()
	w.tcp = l.Addr().String()
	listener := func(action policy.Action, modes policy.Mode, first bool) *listenerv3.Listener {
		return w.listener(t, &policy.Set{Workload: httpbin, Mesh: mesh, Peer: policy.PeerModes{Mode: modes},
			Authorizations: []*policy.Authorization{inboundAuthorization("all", action, "", []policy.Rule{{}})}},
			envoy.ListenerOptions{Protocol: envoy.ProtocolTCP, Upstream: "workload-tcp", ServerFirst: first})
	}
	cases := []struct {
		listener *listenerv3.Listener
		client   string
		says     string
		want     string
	}{
		{listener(policy.Deny, policy.Disable, false), "plain", "data", ""},
		{listener(policy.Allow, policy.Disable, false), "plain", "data", "hello data"},
		{listener(policy.Deny, policy.Strict, false), "mesh tcp", "data", ""},
		{listener(policy.Allow, policy.Strict, false), "mesh tcp", "data", "hello data"},
		{listener(policy.Allow, policy.Disable, true), "plain", "data", "hello data"},
		{listener(policy.Deny, policy.Disable, true), "plain", "", "hello "},
	}
	var all []*listenerv3.Listener
	for _, c := range cases {
		all = append(all, c.listener)
	}
	w.start(t, all)
	for i, c := range cases {
		conn, err := w.dial(addressOf(c.listener), c.client)
		if err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(time.Now().Add(20 * time.Second))
		got := make([]byte, len("hello "))
		if c.says == "" { // send nothing, and wait for the greeting
			n, err := io.ReadFull(conn, got)
			if string(got[:n]) != c.want {
				t.Errorf("case %d: %q came first (%v), expected %q", i, got[:n], err, c.want)
			}
			conn.Close()
			continue
		}
		if _, err := io.WriteString(conn, c.says); err != nil {
			t.Fatal(err)
		}
		all, err := io.ReadAll(conn)
		if string(all) != c.want {
			t.Errorf("case %d: %q came (%v), expected %q", i, all, err, c.want)
		}
		conn.Close()
	}
}
