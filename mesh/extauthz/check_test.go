package extauthz_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	authv3 "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/mesh/extauthz"
	"github.com/chancery-project/chancery/policy"
)

// dialed starts the service on a Unix socket and returns a client for it.
func dialed(t testing.TB, cfg extauthz.Config) authv3.AuthorizationClient {
	t.Helper()
	dir, err := os.MkdirTemp("", "authz")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	conn, err := grpc.NewClient("unix:"+serve(t, dir, cfg), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return authv3.NewAuthorizationClient(conn)
}

func addressOf(ip string, port uint32) *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{Address: ip, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: port}}}}
}

// checkOf returns a well-formed check request.
func checkOf(principal, method, path string, headers map[string]string) *authv3.CheckRequest {
	return &authv3.CheckRequest{Attributes: &authv3.AttributeContext{
		Source:      &authv3.AttributeContext_Peer{Address: addressOf("10.1.2.3", 5), Principal: principal},
		Destination: &authv3.AttributeContext_Peer{Address: addressOf("10.0.0.1", 8080)},
		Request: &authv3.AttributeContext_Request{Http: &authv3.AttributeContext_HttpRequest{
			Method: method, Host: "app.example", Path: path, Headers: headers,
		}},
	}}
}

func ask(t testing.TB, client authv3.AuthorizationClient, req *authv3.CheckRequest, meta ...string) *authv3.CheckResponse {
	t.Helper()
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), meta...), 30*time.Second)
	defer cancel()
	answer, err := client.Check(ctx, req)
	if err != nil {
		t.Fatalf("an error, which a proxy may take for a yes: %v", err)
	}
	return answer
}

// TestDeniesWhatItCannotRead checks that a malformed request gets a denial and never a gRPC error, because a proxy may
// be configured to fail open.
func TestDeniesWhatItCannotRead(t *testing.T) {
	a := &agent{}
	a.use(t, sets("")["none"])
	reg := prometheus.NewRegistry()
	cfg := a.config()
	cfg.Metrics = reg
	cfg.Explain = true
	client := dialed(t, cfg)
	good := func() *authv3.CheckRequest { return checkOf(clientIDs[0], "GET", "/", nil) }
	if r := ask(t, client, good()); r.GetStatus().GetCode() != int32(codes.OK) || r.GetOkResponse() == nil {
		t.Fatalf("a good request: %v", r)
	}
	change := func(f func(*authv3.AttributeContext)) *authv3.CheckRequest {
		r := good()
		f(r.Attributes)
		return r
	}
	for name, tt := range map[string]struct {
		req  *authv3.CheckRequest
		meta []string
	}{
		"nothing":             {req: &authv3.CheckRequest{}},
		"no source":           {req: change(func(a *authv3.AttributeContext) { a.Source = nil })},
		"no destination":      {req: change(func(a *authv3.AttributeContext) { a.Destination = nil })},
		"a name as address":   {req: change(func(a *authv3.AttributeContext) { a.Source.Address = addressOf("host", 1) })},
		"a large port":        {req: change(func(a *authv3.AttributeContext) { a.Destination.Address = addressOf("10.0.0.1", 70000) })},
		"a subject":           {req: change(func(a *authv3.AttributeContext) { a.Source.Principal = "CN=alice" })},
		"no SPIFFE ID":        {req: change(func(a *authv3.AttributeContext) { a.Source.Principal = "https://td/ns/a/sa/x" })},
		"a bad SPIFFE ID":     {req: change(func(a *authv3.AttributeContext) { a.Source.Principal = "spiffe://td/ns/../sa/x" })},
		"a port of words":     {req: good(), meta: []string{extauthz.MetadataPort, "http"}},
		"port 0":              {req: good(), meta: []string{extauthz.MetadataPort, "0"}},
		"a large one":         {req: good(), meta: []string{extauthz.MetadataPort, "65536"}},
		"two ports":           {req: good(), meta: []string{extauthz.MetadataPort, "80", extauthz.MetadataPort, "81"}},
		"a remote of words":   {req: good(), meta: []string{extauthz.MetadataRemote, "client"}},
		"provider said twice": {req: good(), meta: []string{extauthz.MetadataProvider, "a", extauthz.MetadataProvider, "a"}},
	} {
		r := ask(t, client, tt.req, tt.meta...)
		if r.GetStatus().GetCode() != int32(codes.PermissionDenied) || r.GetOkResponse() != nil {
			t.Errorf("%s: %v", name, r)
		}
		if d := r.GetDeniedResponse(); tt.req.Attributes != nil && (d.GetStatus().GetCode() != http.StatusForbidden || d.GetBody() != "access denied\n") {
			t.Errorf("%s: %v", name, d)
		}
	}
	if n, err := testutil.GatherAndCount(reg, "chancery_agent_authz_checks_total"); err != nil || n != 3 { // http allow, http refused, tcp refused
		t.Errorf("%d results are counted: %v", n, err)
	}
}

// TestTells checks that the body of a denial gives the reason only if Config.WrapCallback is set, and never contains
// the token.
func TestTells(t *testing.T) {
	s := newSigner(t)
	tokens := tokensOf(t, s)
	for _, tell := range []bool{false, true} {
		a := &agent{}
		cfg := a.config()
		cfg.Explain = tell
		client := dialed(t, cfg)
		a.use(t, sets(s.keys(t))["paths"])
		d := ask(t, client, checkOf(clientIDs[0], "GET", "/admin/x", nil)).GetDeniedResponse()
		if d.GetStatus().GetCode() != 403 || strings.Contains(d.GetBody(), "AuthorizationPolicy ns/a") != tell {
			t.Errorf("tell %v: %v", tell, d)
		}
		a.use(t, sets(s.keys(t))["tokens"])
		for token, want := range map[string]int32{"forged": 401, "expired": 401, "other audience": 403} {
			d = ask(t, client, checkOf(clientIDs[0], "GET", "/", map[string]string{"authorization": "Bearer " + tokens[token]})).GetDeniedResponse()
			if int32(d.GetStatus().GetCode()) != want || strings.Contains(d.GetBody(), "token") != tell || strings.Contains(d.GetBody(), tokens[token][:10]) {
				t.Errorf("tell %v: %s: %v", tell, token, d)
			}
			challenge := false
			for _, h := range d.GetHeaders() {
				challenge = challenge || h.GetHeader().GetKey() == "www-authenticate"
			}
			if challenge != (want == 401) {
				t.Errorf("%s: www-authenticate: %v", token, challenge)
			}
		}
	}
}

// TestRawHeaders checks that headers that a proxy sends as raw bytes in HeaderMap are evaluated.
func TestRawHeaders(t *testing.T) {
	a := &agent{}
	client := dialed(t, a.config())
	a.use(t, sets("")["hosts"])
	req := checkOf(clientIDs[0], "GET", "/", nil)
	h := req.Attributes.Request.Http
	h.Host = "other.example"
	if ask(t, client, req).GetOkResponse() != nil {
		t.Error("allowed without the header")
	}
	h.HeaderMap = &corev3.HeaderMap{Headers: []*corev3.HeaderValue{{Key: "X-Pass", RawValue: []byte("yes")}}}
	if ask(t, client, req).GetOkResponse() == nil {
		t.Error("the raw header was not read")
	}
}

// TestFollowsChanges checks that concurrent requests are evaluated against the current policies after each change.
func TestFollowsChanges(t *testing.T) {
	a := &agent{}
	client := dialed(t, a.config())
	s := newSigner(t)
	all := sets(s.keys(t))
	req := checkOf(clientIDs[0], "GET", "/admin", nil)
	for i := range 20 {
		name := "none"
		allowed := true
		if i%2 == 1 {
			name = "paths"
			allowed = false
		}
		set := proto.Clone(req).(*authv3.CheckRequest)
		a.use(t, all[name])
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				if r := ask(t, client, set); (r.GetOkResponse() != nil) != allowed {
					t.Errorf("change %d (%s): %v", i, name, r)
				}
			})
		}
		wg.Wait()
	}
}

// BenchmarkCheck measures one Check call over the socket, with 1,000 policies.
func BenchmarkCheck(b *testing.B) {
	a := &agent{}
	client := dialed(b, a.config())
	set := *sets("")["none"]
	for i := range 1000 {
		set.Authorizations = append(set.Authorizations, authorization(fmt.Sprintf("p%04d", i), policy.Deny, rule(is(policy.FieldPrincipal, exact(fmt.Sprintf("td/ns/a/sa/%d", i))))))
	}
	a.use(b, &set)
	req := checkOf(clientIDs[0], "GET", "/", map[string]string{":path": "/", "user-agent": "bench"})
	for b.Loop() {
		if ask(b, client, req).GetOkResponse() == nil {
			b.Fatal("denied")
		}
	}
}

// FuzzCheck checks that every request is denied without an error, because the caller has no peer credentials.
func FuzzCheck(f *testing.F) {
	s := extauthz.New(extauthz.Config{})
	for _, r := range []*authv3.CheckRequest{{}, checkOf(clientIDs[0], "GET", "/?a=b", map[string]string{"a": "b"}), checkOf("x", "", "", nil)} {
		data, err := proto.Marshal(r)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data, "8080", "10.0.0.1")
	}
	f.Fuzz(func(t *testing.T, data []byte, port, remote string) {
		var req authv3.CheckRequest
		if proto.Unmarshal(data, &req) != nil {
			return
		}
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(extauthz.MetadataPort, port, extauthz.MetadataRemote, remote))
		if r, err := s.Check(ctx, &req); err != nil || r.GetStatus().GetCode() != int32(codes.PermissionDenied) {
			t.Errorf("%v, %v", r, err)
		}
	})
}
