package extauthz_test

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	mrand "math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/mesh/extauthz"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const issuer = "https://issuer.example"

func exact(texts ...string) []policy.Value { return values(policy.Exact, texts...) }

func values(kind string, texts ...string) []policy.Value {
	var all []policy.Value
	for _, s := range texts {
		all = append(all, policy.Value{Type: kind, Text: s})
	}
	return all
}

func networks(texts ...string) []policy.Value {
	var all []policy.Value
	for _, s := range texts {
		all = append(all, policy.Value{Type: policy.Network, Net: netip.MustParsePrefix(s)})
	}
	return all
}

func is(f policy.Field, v []policy.Value, key ...string) policy.Match {
	return policy.Match{Field: f, Values: v, Key: key}
}

func not(f policy.Field, v []policy.Value, key ...string) policy.Match {
	return policy.Match{Field: f, Not: v, Key: key}
}

// rule returns a rule that requires all the given matches.
func rule(matches ...policy.Match) policy.Rule { return policy.Rule{When: matches} }

func authorization(name string, action policy.Action, rules ...policy.Rule) *policy.Authorization {
	return &policy.Authorization{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "ns", Name: name}, Action: action, Rules: rules}
}

func custom(name, provider string, rules ...policy.Rule) *policy.Authorization {
	a := authorization(name, policy.Custom, rules...)
	a.Provider = provider
	return a
}

type signer struct{ key *ecdsa.PrivateKey }

func newSigner(t testing.TB) *signer {
	key := pkitest.NewKey()
	return &signer{key}
}

func b64(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

func (s *signer) keys(t testing.TB) string {
	point, err := s.key.PublicKey.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf(`{"keys":[{"kty":"EC","crv":"P-256","kid":"k","x":%q,"y":%q}]}`, b64(point[1:33]), b64(point[33:]))
}

func (s *signer) token(t testing.TB, claims map[string]any) string {
	body, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	text := b64([]byte(`{"alg":"ES256","kid":"k"}`)) + "." + b64(body)
	d := sha256.Sum256([]byte(text))
	r, z, err := ecdsa.Sign(rand.Reader, s.key, d[:])
	if err != nil {
		t.Fatal(err)
	}
	return text + "." + b64(append(r.FillBytes(make([]byte, 32)), z.FillBytes(make([]byte, 32))...))
}

// sets returns named policy sets that cover each kind of policy.
func sets(keys string) map[string]*policy.Set {
	mesh := policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase, Providers: map[string]policy.Provider{
		"agent": {Type: "agent"}, "other": {Type: "grpc", Service: "other.ns.svc", Port: 9000},
	}}
	any := rule()
	requests := []*policy.RequestAuthentication{{Ref: policy.Ref{Kind: "RequestAuthentication", Namespace: "ns", Name: "jwt"}, Rules: []policy.JWTRule{{
		Issuer: issuer, JWKS: keys, Audiences: []string{"app"}, OutputClaimToHeaders: []policy.ClaimToHeader{{Header: "x-out-sub", Claim: "sub"}},
	}}}}
	set := func(change func(*policy.Set), policies ...*policy.Authorization) *policy.Set {
		s := &policy.Set{
			Generation: 1, Workload: policy.Workload{Namespace: "ns", Name: "pod"}, Mesh: mesh, Authorizations: policies,
			Peer: policy.PeerModes{Mode: policy.Permissive},
		}
		slices.SortStableFunc(s.Authorizations, func(a, b *policy.Authorization) int { return strings.Compare(a.Ref.Name, b.Ref.Name) })
		if change != nil {
			change(s)
		}
		return s
	}
	tokens := func(s *policy.Set) { s.Requests = requests }
	required := func(s *policy.Set) {
		r := *requests[0]
		r.Rules = slices.Clone(r.Rules)
		r.Rules[0].Required = true
		s.Requests = []*policy.RequestAuthentication{&r}
	}
	several := func(s *policy.Set) { s.Mesh.SeveralProviders = true }
	return map[string]*policy.Set{
		"none":   set(nil),
		"strict": set(func(s *policy.Set) { s.Peer.Mode = policy.Strict }),
		"principals": set(nil, authorization("a", policy.Allow, rule(is(policy.FieldPrincipal, exact("td/ns/a/sa/x"))),
			rule(is(policy.FieldNamespace, exact("b")), is(policy.FieldMethod, exact("GET"))))),
		"namespaces": set(nil, authorization("a", policy.Allow, rule(is(policy.FieldNamespace, exact("a", "b"))), rule(is(policy.FieldSourceIP, networks("127.0.0.2/32"))))),
		"elsewhere":  set(nil, authorization("a", policy.Deny, rule(is(policy.FieldPort, []policy.Value{{Type: policy.Port, Number: 1}})))),
		"sources":    set(nil, authorization("a", policy.Deny, rule(is(policy.FieldSourceIP, networks("127.0.0.6/32"))))),
		"not":        set(nil, authorization("a", policy.Deny, rule(not(policy.FieldPrincipal, exact("td/ns/a/sa/x"))))),
		"paths": set(nil, authorization("a", policy.Deny, rule(is(policy.FieldPath, values(policy.Prefix, "/admin")))),
			authorization("b", policy.Allow, any)),
		"headers":     set(nil, authorization("a", policy.Deny, rule(is(policy.FieldHeader, exact("yes"), "X-Bad"), is(policy.FieldMethod, exact("GET"))))),
		"headers not": set(nil, authorization("a", policy.Deny, rule(not(policy.FieldHeader, exact("no"), "x-bad")))),
		"hosts":       set(nil, authorization("a", policy.Allow, rule(is(policy.FieldHost, exact("app.example"))), rule(is(policy.FieldHeader, exact("yes"), "x-pass")))),
		"tokens": set(tokens, authorization("a", policy.Allow, rule(is(policy.FieldRequestPrincipal, []policy.Value{{Type: policy.Present}})), rule(is(policy.FieldPath, exact("/open")))),
			authorization("b", policy.Deny, rule(is(policy.FieldHeader, exact("mallory"), "x-out-sub")))),
		"required":  set(required),
		"claims":    set(tokens, authorization("a", policy.Allow, rule(is(policy.FieldClaim, exact("admins"), "groups")), rule(is(policy.FieldMethod, exact("POST"))))),
		"addresses": set(nil, authorization("a", policy.Allow, rule(is(policy.FieldSourceIP, networks("127.0.0.2/32", "127.0.0.4/30"))))),
		"remote":    set(nil, authorization("a", policy.Deny, rule(is(policy.FieldRemoteIP, networks("10.9.0.0/16")), is(policy.FieldMethod, exact("GET"))))),
		"remote allowed": set(nil, authorization("a", policy.Allow, rule(is(policy.FieldRemoteIP, networks("10.9.0.0/16", "127.0.0.2/32"))),
			rule(is(policy.FieldMethod, exact("POST"))))),
		"names":          set(nil, authorization("a", policy.Deny, rule(is(policy.FieldSNI, exact("secret.example"))))),
		"metadata":       set(nil, authorization("a", policy.Deny, rule(is(policy.FieldMetadata, exact("v"), "test", "k"), is(policy.FieldMethod, exact("GET"))))),
		"metadata allow": set(nil, authorization("a", policy.Allow, rule(is(policy.FieldMetadata, exact("v"), "test", "k")))),
		"metadata not":   set(nil, authorization("a", policy.Deny, rule(not(policy.FieldMetadata, exact("v"), "test", "k")))),
		"port":           set(nil, authorization("a", policy.Allow, rule(is(policy.FieldPort, []policy.Value{{Type: policy.Port, Number: 8080}})))),
		"agent": set(nil, custom("a", "agent", rule(is(policy.FieldPath, values(policy.Prefix, "/admin")))),
			authorization("b", policy.Deny, rule(is(policy.FieldHeader, exact("yes"), "x-bad"), is(policy.FieldPath, exact("/admin/x"))))),
		"other":    set(nil, custom("a", "other", rule(is(policy.FieldPath, values(policy.Prefix, "/admin"))))),
		"several":  set(several, custom("a", "other", rule(is(policy.FieldPath, exact("/admin")))), custom("b", "agent", rule(is(policy.FieldPath, values(policy.Prefix, "/admin"))))),
		"disputed": set(nil, custom("a", "other", rule(is(policy.FieldPath, exact("/admin")))), custom("b", "agent", rule(is(policy.FieldPath, exact("/admin/x"))))),
	}
}

// client describes a test client's connection and request.
type client struct {
	kind       *kind
	id         string // empty: no certificate
	source     string
	serverName string
	forwarded  string // X-Forwarded-For
	method     string
	host, path string
	headers    map[string][]string
	token      string // name of the token in tokensOf
}

var clientIDs = []string{"spiffe://td/ns/a/sa/x", "spiffe://td/ns/b/sa/y", "spiffe://other/ns/a/sa/x"}

func pick[T any](r *mrand.Rand, of ...T) T { return of[r.IntN(len(of))] }

func newClient(r *mrand.Rand, n *node, tokens map[string]string) client {
	c := client{
		kind: n.kinds[pick(r, slices.Sorted(maps.Keys(n.kinds))...)], source: pick(r, "127.0.0.1", "127.0.0.2", "127.0.0.6"),
		serverName: pick(r, "app.example", "secret.example"), forwarded: pick(r, "", "10.9.1.1", "10.9.1.1, 192.0.2.7", "192.0.2.7,10.9.1.1"),
		method: pick(r, "GET", "POST"), host: pick(r, "app.example", "APP.example", "other.example"),
		path:    pick(r, "/", "/open", "/admin", "/admin/x", "/x/../admin/x", "/admin?q=1", "/%61dmin"),
		headers: map[string][]string{}, token: pick(r, "", "", "good", "admin", "mallory", "other audience", "expired", "forged"),
	}
	if c.kind.tls {
		c.id = pick(r, clientIDs...)
	}
	for _, h := range []string{"x-pass", "x-bad", "x-out-sub"} {
		if r.IntN(3) == 0 {
			c.headers[h] = pick(r, []string{"yes"}, []string{"mallory"}, []string{"no", "yes"}, []string{"no,yes"})
		}
	}
	if c.token != "" {
		c.headers["authorization"] = []string{"Bearer " + tokens[c.token]}
	}
	return c
}

// ask sends the client's request through Envoy and returns the status, the body, and the request that the workload
// received. For TCP it returns 200 if the connection is allowed and 403 if not.
func (n *node) ask(t testing.TB, c client, certs map[string]tls.Certificate) (int, string, came) {
	t.Helper()
	var cert *tls.Certificate
	if c.id != "" {
		one := certs[c.id]
		cert = &one
	}
	conn := n.dial(t, c.kind, c.source, cert, c.serverName)
	defer conn.Close()
	if !c.kind.http {
		_, err := conn.Write([]byte("ping"))
		got := make([]byte, 4)
		if err == nil {
			_, err = io.ReadFull(conn, got)
		}
		if err != nil {
			if errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
			return http.StatusForbidden, "", came{}
		}
		return http.StatusOK, "", came{}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\nContent-Length: 0\r\n", c.method, c.path, c.host)
	for k, values := range c.headers {
		for _, v := range values {
			fmt.Fprintf(&b, "%s: %s\r\n", k, v)
		}
	}
	if c.forwarded != "" {
		fmt.Fprintf(&b, "X-Forwarded-For: %s\r\n", c.forwarded)
	}
	if _, err := io.WriteString(conn, b.String()+"\r\n"); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	var w came
	if resp.StatusCode == http.StatusOK {
		if err := json.Unmarshal(body, &w); err != nil {
			t.Fatal(err)
		}
	}
	return resp.StatusCode, string(body), w
}

// query returns the policy query that describes the client's request.
func (c client) query(t testing.TB) policy.Query {
	t.Helper()
	q := policy.Query{Capability: policy.TCP, Destination: netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(c.kind.listen))}
	if c.kind.port != 0 {
		q.Destination = netip.AddrPortFrom(q.Destination.Addr(), uint16(c.kind.port))
	}
	q.Peer.Source = netip.MustParseAddr(c.source)
	if c.id != "" {
		id, err := trust.ParseID(c.id)
		if err != nil {
			t.Fatal(err)
		}
		q.Peer.ID = id
		q.Peer.ServerName = c.serverName
	}
	if !c.kind.http {
		return q
	}
	q.Capability = policy.HTTP
	q.Peer.Metadata = map[string]map[string]string{"test": {"k": "v"}}
	q.Request = &policy.Request{Method: c.method, Host: c.host, Path: c.path, Headers: map[string][]string{}}
	for k, v := range c.headers {
		q.Request.Headers[k] = v
	}
	if c.forwarded != "" { // the proxy takes the last entry as the client's address
		all := strings.Split(c.forwarded, ",")
		q.Peer.Remote = netip.MustParseAddr(strings.TrimSpace(all[len(all)-1]))
	}
	if c.kind.provider {
		q.External = policy.ExternalAllows
	}
	return q
}

// agent is the mutable state of a fake agent.
type agent struct {
	policies atomic.Pointer[policy.Effective]
	unknown  atomic.Bool
	nobody   atomic.Bool
}

func (a *agent) config() extauthz.Config {
	return extauthz.Config{Policies: func(context.Context, socket.Peer) (*policy.Effective, error) {
		if a.nobody.Load() {
			return nil, errors.New("this process is nobody's")
		}
		if a.unknown.Load() {
			return nil, nil
		}
		return a.policies.Load(), nil
	}}
}

func (a *agent) use(t testing.TB, s *policy.Set) *policy.Effective {
	t.Helper()
	e, err := policy.NewEffective(s)
	if err != nil {
		t.Fatal(err)
	}
	a.policies.Store(e)
	return e
}

func certificates(t testing.TB, n *node) map[string]tls.Certificate {
	certs := map[string]tls.Certificate{}
	for _, id := range clientIDs {
		certs[id] = n.authority.leaf(t, id)
	}
	return certs
}

func tokensOf(t testing.TB, s *signer) map[string]string {
	later := time.Now().Add(time.Hour).Unix()
	past := time.Now().Add(-time.Hour).Unix()
	return map[string]string{
		"good":           s.token(t, map[string]any{"iss": issuer, "sub": "alice", "aud": "app", "exp": later}),
		"admin":          s.token(t, map[string]any{"iss": issuer, "sub": "root", "aud": "app", "exp": later, "groups": []string{"admins"}}),
		"mallory":        s.token(t, map[string]any{"iss": issuer, "sub": "mallory", "aud": "app", "exp": later}),
		"other audience": s.token(t, map[string]any{"iss": issuer, "sub": "alice", "aud": "else", "exp": later}),
		"expired":        s.token(t, map[string]any{"iss": issuer, "sub": "alice", "aud": "app", "exp": past}),
		"forged":         newSigner(t).token(t, map[string]any{"iss": issuer, "sub": "alice", "aud": "app", "exp": later}),
	}
}

// TestEnvoyAsks sends random requests through a real Envoy that calls the service for each, and checks that Envoy
// allows exactly what Decide allows. A proxy that omits attributes may deny more, but never less.
func TestEnvoyAsks(t *testing.T) {
	a := &agent{}
	n := startNode(t, a.config(), kinds)
	certs := certificates(t, n)
	s := newSigner(t)
	tokens := tokensOf(t, s)
	all := sets(s.keys(t))
	seed := policytest.Seed(t)
	rng := mrand.New(mrand.NewPCG(seed, 1))
	asked := map[policy.Capability]int{}
	allowed := map[policy.Capability]int{}
	narrower := 0
	for _, name := range slices.Sorted(maps.Keys(all)) {
		e := a.use(t, all[name])
		verifier := jwt.New(all[name].Requests)
		for range 120 {
			c := newClient(rng, n, tokens)
			status, body, w := n.ask(t, c, certs)
			q := c.query(t)
			var tokenStatus int
			if q.Request != nil {
				tokenStatus = verifier.Verify(q.Request, time.Now()).Status
			}
			d := expected(e, q)
			want := http.StatusForbidden
			switch {
			case d.Outcome == policy.Allowed:
				want = http.StatusOK
			case tokenStatus != 0:
				want = tokenStatus
			}
			asked[q.Capability]++
			if status == http.StatusOK {
				allowed[q.Capability]++
			}
			silent := !c.kind.tells || (strings.HasPrefix(name, "metadata") && !c.kind.http) // the TCP filter chain sets no metadata
			if status != want && silent && status != http.StatusOK {
				narrower++
				continue
			}
			if status != want {
				t.Errorf("seed %d: %s: %s: %d %s, want %d: %s\n%+v", seed, name, c.kind.name, status, body, want, d.Why, c)
			}
			if status == http.StatusOK && c.kind.http {
				sameHeaders(t, c, q, w)
			}
			if t.Failed() {
				return
			}
		}
	}
	for _, capability := range []policy.Capability{policy.HTTP, policy.TCP} {
		share := 100 * allowed[capability] / asked[capability]
		t.Logf("agreed: %d pairs on ext_authz (%s), %d%% allowed", asked[capability], capability, share)
		if share < 25 || share > 75 {
			t.Errorf("%s: %d%% allowed; too one-sided to prove much", capability, share)
		}
	}
	if narrower == 0 {
		t.Error("a proxy that does not tell all was never denied more than one that does")
	}
}

// expected returns Decide's result, given that the agent, as a CUSTOM provider, allows whatever the other policies
// allow.
func expected(e *policy.Effective, q policy.Query) policy.Decision {
	d := e.Decide(q)
	if d.Outcome != policy.NeedsExternal {
		return d
	}
	for _, a := range e.Set().Authorizations { // with several providers, no rule of the other provider may match
		if a.Action == policy.Custom && a.Provider == "other" && q.Request != nil && q.Capability == policy.HTTP {
			if path, _ := policy.NormalizePath(q.Request.Path, policy.PathBase); a.Rules[0].When[0].Values[0].Text == path ||
				(a.Rules[0].When[0].Values[0].Type == policy.Prefix && strings.HasPrefix(path, a.Rules[0].When[0].Values[0].Text)) {
				return d
			}
		} else if a.Action == policy.Custom && a.Provider == "other" {
			return d // on TCP its rule matches every connection
		}
	}
	q.External = policy.ExternalAllows
	return e.Decide(q)
}

// sameHeaders checks that the workload receives the headers that the JWT verifier produces: the token and forged claim
// headers are removed, and the token's claims are added.
func sameHeaders(t *testing.T, c client, q policy.Query, w came) {
	t.Helper()
	if c.kind.provider { // the proxy rewrites the headers itself in a later filter
		return
	}
	for _, h := range []string{"authorization", "x-out-sub", "x-pass"} {
		a := strings.Join(q.Request.Headers[h], ",")
		b := strings.Join(w.Headers.Values(h), ",")
		if a != b {
			t.Errorf("header %s: the workload got %q, want %q\n%+v", h, b, a, c)
		}
	}
}

// TestD26NothingKnown checks that all traffic is denied while the policies or the caller are unknown, even though the
// proxy is configured to fail open.
func TestD26NothingKnown(t *testing.T) {
	a := &agent{}
	n := startNode(t, a.config(), kinds)
	certs := certificates(t, n)
	a.use(t, sets("")["none"])
	for _, k := range kinds {
		c := client{kind: k, source: "127.0.0.1", method: "GET", host: "app.example", path: "/"}
		if k.tls {
			c.id = clientIDs[0]
		}
		expect := func(want int, when string) {
			t.Helper()
			if status, body, _ := n.ask(t, c, certs); status != want {
				t.Errorf("%s: %s: %d %q, want %d", k.name, when, status, body, want)
			}
		}
		expect(200, "an empty set")
		a.unknown.Store(true)
		expect(403, "nothing known")
		a.unknown.Store(false)
		a.nobody.Store(true)
		expect(403, "a caller that is nobody's")
		a.nobody.Store(false)
		expect(200, "an empty set again")
	}
}

// compiled returns the filters of a set as objects.
func compiled[T proto.Message](t testing.TB, filters []T) []object {
	t.Helper()
	all := []object{}
	for _, f := range filters {
		text, err := envoy.JSON(f)
		if err != nil {
			t.Fatal(err)
		}
		var o object
		if err := json.Unmarshal(text, &o); err != nil {
			t.Fatal(err)
		}
		all = append(all, o)
	}
	return all
}

// TestAgentIsAProvider runs a real Envoy with the filters from policy/envoy and the agent as the CUSTOM provider. It
// checks that together they allow exactly what Decide allows when the provider approves. The agent must leave tokens in
// place for Envoy to verify.
func TestAgentIsAProvider(t *testing.T) {
	a := &agent{}
	s := newSigner(t)
	sets := sets(s.keys(t))
	set := *sets["agent"]
	set.Requests = sets["tokens"].Requests
	admin := []policy.Value{{Type: policy.Prefix, Text: "/admin"}}
	set.Authorizations = []*policy.Authorization{
		custom("a", "agent", rule(is(policy.FieldPath, admin))),
		authorization("b", policy.Deny, rule(is(policy.FieldHeader, exact("yes"), "x-bad"))),
		authorization("c", policy.Allow, rule(is(policy.FieldPath, admin), is(policy.FieldRequestPrincipal, exact(issuer+"/alice"))),
			rule(not(policy.FieldPath, admin), is(policy.FieldNamespace, exact("a", "b"))), rule(is(policy.FieldRemoteIP, networks("10.9.0.0/16", "127.0.0.2/32"))),
			rule(is(policy.FieldSNI, exact("secret.example")), is(policy.FieldMethod, exact("POST"))),
			rule(is(policy.FieldMetadata, exact("v"), "test", "k"), is(policy.FieldMethod, exact("GET")))),
	}
	e := a.use(t, &set)
	c, err := envoy.Compile(e, envoy.Options{AgentCluster: "agent"})
	if err != nil {
		t.Fatal(err)
	}
	n := startNode(t, a.config(), []*kind{
		{name: "http", http: true, tls: true, tells: true, compiled: compiled(t, c.HTTP)},
		{name: "plain", http: true, tells: true, compiled: compiled(t, c.HTTP)},
		{name: "tcp", tls: true, tells: true, compiled: compiled(t, c.TCP)},
	})
	certs := certificates(t, n)
	tokens := tokensOf(t, s)
	seed := policytest.Seed(t)
	rng := mrand.New(mrand.NewPCG(seed, 1))
	verifier := jwt.New(set.Requests)
	asked := 0
	allowed := 0
	for range 600 {
		c := newClient(rng, n, tokens)
		status, body, _ := n.ask(t, c, certs)
		q := c.query(t)
		if q.Request != nil {
			verifier.Verify(q.Request, time.Now())
		}
		q.External = policy.ExternalAllows
		d := e.Decide(q)
		asked++
		if status == http.StatusOK {
			allowed++
		}
		if (status == http.StatusOK) != (d.Outcome == policy.Allowed) {
			t.Fatalf("seed %d: %s: %d %s, Decide says %+v\n%+v", seed, c.kind.name, status, body, d, c)
		}
	}
	share := 100 * allowed / asked
	t.Logf("agreed: %d pairs on CUSTOM with the agent, %d%% allowed", asked, share)
	if share < 25 || share > 75 {
		t.Errorf("%d%% allowed; too one-sided to prove much", share)
	}
	a.unknown.Store(true)
	k := n.kinds["http"]
	admins := client{kind: k, id: clientIDs[0], source: "127.0.0.1", method: "GET", host: "app.example", path: "/admin", headers: map[string][]string{"x-pass": {"yes"}}}
	if status, _, _ := n.ask(t, admins, certs); status != http.StatusForbidden {
		t.Errorf("the agent knows nothing, and what it is asked for gets %d", status)
	}
}

// TestTokenInAParameter checks that a token in a query parameter is removed while other parameters are kept, and that
// the workload receives the headers derived from its claims, including one with several values.
func TestTokenInAParameter(t *testing.T) {
	a := &agent{}
	s := newSigner(t)
	n := startNode(t, a.config(), []*kind{{name: "http", http: true, tells: true}})
	set := *sets(s.keys(t))["none"]
	set.Requests = []*policy.RequestAuthentication{{Ref: policy.Ref{Kind: "RequestAuthentication", Namespace: "ns", Name: "jwt"}, Rules: []policy.JWTRule{{
		Issuer: issuer, JWKS: s.keys(t), FromParams: []string{"tok"}, OutputPayloadToHeader: "x-out-payload",
		OutputClaimToHeaders: []policy.ClaimToHeader{{Header: "x-out-sub", Claim: "sub"}, {Header: "x-out-sub", Claim: "iss"}, {Header: "x-out-none", Claim: "none"}},
	}}}}
	a.use(t, &set)
	tokens := tokensOf(t, s)
	c := client{
		kind: n.kinds["http"], source: "127.0.0.1", method: "GET", host: "app.example", path: "/x?a=1&tok=" + tokens["good"] + "&b=2",
		headers: map[string][]string{"x-out-none": {"forged"}, "x-out-sub": {"forged"}},
	}
	status, body, w := n.ask(t, c, nil)
	if status != http.StatusOK || w.Path != "/x?a=1&b=2" {
		t.Errorf("%d %s; the workload got %s", status, body, w.Path)
	}
	if sub := w.Headers.Values("x-out-sub"); !slices.Equal(sub, []string{"alice," + issuer}) || w.Headers.Get("x-out-none") != "" || w.Headers.Get("x-out-payload") != strings.Split(tokens["good"], ".")[1] {
		t.Errorf("the workload got %v", w.Headers)
	}
	c.path = "/x?tok=" + tokens["forged"]
	if status, _, _ := n.ask(t, c, nil); status != http.StatusUnauthorized {
		t.Errorf("a forged token: %d", status)
	}
}
