package ecds

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
)

// allNames are the names of docs/integrations/envoy.md.
var allNames = []string{
	"chancery.http.allow", "chancery.http.audit", "chancery.http.custom", "chancery.http.deny", "chancery.http.ext_authz", "chancery.http.jwt",
	"chancery.tcp.allow", "chancery.tcp.audit", "chancery.tcp.custom", "chancery.tcp.deny", "chancery.tcp.ext_authz",
}

// setOf returns a set whose policies each match one peer namespace.
func setOf(generation uint64, policies ...string) *policy.Set {
	s := &policy.Set{
		Generation: generation, Workload: policy.Workload{Namespace: "foo", ServiceAccount: "web"},
		Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase}, Peer: policy.PeerModes{Mode: policy.Permissive},
	}
	for i, text := range policies {
		action, namespace, _ := strings.Cut(text, " ")
		s.Authorizations = append(s.Authorizations, &policy.Authorization{
			Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: fmt.Sprintf("p%d", i)}, Action: policy.Action(action), Target: policy.Target{Namespace: "foo"},
			Rules: []policy.Rule{{From: []policy.Clause{{{Field: policy.FieldNamespace, Values: []policy.Value{{Type: policy.Exact, Text: namespace}}}}}}},
		})
	}
	return s
}

// filterServer is a running Server with one workload, and a client of it.
type filterServer struct {
	t        *testing.T
	workload *Workload
	server   *Server
	client   extensionv3.ExtensionConfigDiscoveryServiceClient
	log      *safeBuffer
	refuse   error // set before anybody calls
}

type safeBuffer struct {
	mu sync.Mutex
	b  strings.Builder
}

func (s *safeBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *safeBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// start serves on a real Unix socket.
func start(t *testing.T) *filterServer {
	t.Helper()
	path := filepath.Join(t.TempDir(), "run", "agent.sock")
	l, err := socket.Listen(path)
	must(t, err)
	return serve(t, l, socket.Credentials{}, "unix://"+path)
}

// knownPeer stands in for socket.Credentials in a bubble, where there is no socket.
type knownPeer struct{ socket.Credentials }

func (knownPeer) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c, socket.Info{Peer: socket.Peer{UID: 1000, PID: 7}}, nil
}

func (k knownPeer) Clone() credentials.TransportCredentials { return k }

func startInBubble(t *testing.T) *filterServer {
	t.Helper()
	l := bufconn.Listen(1 << 16)
	return serve(t, l, knownPeer{}, "passthrough:bufconn", grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
}

func serve(t *testing.T, l net.Listener, creds credentials.TransportCredentials, target string, opts ...grpc.DialOption) *filterServer {
	t.Helper()
	w := &filterServer{t: t, log: new(safeBuffer)}
	logger := slog.New(slog.NewTextHandler(w.log, nil))
	w.workload = NewWorkload(logger)
	var err error
	w.server, err = New(Config{Attest: func(context.Context, socket.Peer) (*Workload, error) { return w.workload, w.refuse }, Logger: logger})
	must(t, err)
	g := grpc.NewServer(grpc.Creds(creds))
	w.server.Register(g)
	ended := make(chan error, 1)
	go func() { ended <- g.Serve(l) }()
	conn, err := grpc.NewClient(target, append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	must(t, err)
	w.client = extensionv3.NewExtensionConfigDiscoveryServiceClient(conn)
	t.Cleanup(func() { conn.Close(); g.Stop(); must(t, <-ended) })
	return w
}

func (w *filterServer) enforce(s *policy.Set) uint64 {
	w.t.Helper()
	n, err := w.workload.Enforce(s)
	must(w.t, err)
	return n
}

// until waits until the workload's enforcement state satisfies cond.
func (w *filterServer) until(what string, cond func(State) bool) State {
	w.t.Helper()
	limit := time.After(20 * time.Second)
	for {
		s, changed := w.workload.State()
		if cond(s) {
			return s
		}
		select {
		case <-changed:
		case <-limit:
			w.t.Fatalf("never came to be: %s; it is %+v", what, s)
		}
	}
}

// sotw is a state-of-the-world xDS client.
type sotw struct {
	t      *testing.T
	stream extensionv3.ExtensionConfigDiscoveryService_StreamExtensionConfigsClient
	names  []string
	last   *discoveryv3.DiscoveryResponse
}

func (w *filterServer) sotw(names ...string) *sotw {
	w.t.Helper()
	stream, err := w.client.StreamExtensionConfigs(w.t.Context())
	must(w.t, err)
	c := &sotw{t: w.t, stream: stream, names: names}
	c.send(&discoveryv3.DiscoveryRequest{Node: &corev3.Node{Id: "proxy-1"}})
	return c
}

func (c *sotw) send(r *discoveryv3.DiscoveryRequest) {
	c.t.Helper()
	r.ResourceNames = c.names
	r.TypeUrl = typeURL
	if err := c.stream.Send(r); err != io.EOF { // the server has ended the stream; Recv says why
		must(c.t, err)
	}
}

func (c *sotw) next() map[string]*anypb.Any {
	c.t.Helper()
	r, err := c.stream.Recv()
	must(c.t, err)
	if r.GetTypeUrl() != typeURL || r.GetNonce() == "" || (c.last != nil && c.last.GetNonce() == r.GetNonce()) {
		c.t.Fatalf("got %v", r)
	}
	c.last = r
	return unpack(c.t, r.GetResources()...)
}

func (c *sotw) ack(names ...string) {
	c.t.Helper()
	if len(names) > 0 {
		c.names = names
	}
	c.send(&discoveryv3.DiscoveryRequest{ResponseNonce: c.last.GetNonce(), VersionInfo: c.last.GetVersionInfo()})
}

func (c *sotw) nack(why string) {
	c.t.Helper()
	c.send(&discoveryv3.DiscoveryRequest{ResponseNonce: c.last.GetNonce(), ErrorDetail: &rpcstatus.Status{Code: 3, Message: why}})
}

// unpack returns the filter configs by name.
func unpack(t *testing.T, all ...*anypb.Any) map[string]*anypb.Any {
	t.Helper()
	out := map[string]*anypb.Any{}
	for _, a := range all {
		x := new(corev3.TypedExtensionConfig)
		must(t, a.UnmarshalTo(x))
		out[x.GetName()] = x.GetTypedConfig()
	}
	return out
}

func namesOf(m map[string]*anypb.Any) string { return strings.Join(slices.Sorted(maps.Keys(m)), " ") }

// denies returns the names of the deny rules in an HTTP RBAC filter.
func denies(t *testing.T, a *anypb.Any) string {
	t.Helper()
	f := new(rbacv3.RBAC)
	must(t, a.UnmarshalTo(f))
	if len(f.GetRules().GetPolicies()) > 0 && f.GetRules().GetAction().String() != "DENY" {
		t.Fatalf("the filter's action is %s", f.GetRules().GetAction())
	}
	return strings.Join(slices.Sorted(maps.Keys(f.GetRules().GetPolicies())), " ")
}

func eq[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func wantCode(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if status.Code(err) != code || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want %v with %q", err, code, text)
	}
}

// Each name is served by all three methods, also for a port. An unknown name gets no response, without affecting the
// others.
func TestNames(t *testing.T) {
	w := start(t)
	w.enforce(setOf(1, "DENY bad"))
	names := slices.Clone(allNames)
	for _, n := range allNames {
		names = append(names, n+"@8080")
	}
	slices.Sort(names)
	others := []string{"chancery.http.deny@0", "chancery.http.deny@080", "chancery.http.deny@65536", "chancery.http.deny@", "chancery.http.deny@8080@1", "chancery.http", "", "default"}
	asked := append(slices.Clone(names), others...)
	all := w.sotw(asked...).next()
	eq(t, "state of the world", namesOf(all), strings.Join(names, " "))
	eq(t, "what is denied", denies(t, all["chancery.http.deny"]), "ns[foo]-policy[p0]-rule[0]")

	fetched, err := w.client.FetchExtensionConfigs(t.Context(), &discoveryv3.DiscoveryRequest{ResourceNames: asked})
	must(t, err)
	eq(t, "fetch", namesOf(unpack(t, fetched.GetResources()...)), strings.Join(names, " "))

	delta, err := w.client.DeltaExtensionConfigs(t.Context())
	must(t, err)
	must(t, delta.Send(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: typeURL, ResourceNamesSubscribe: asked}))
	r, err := delta.Recv()
	must(t, err)
	got := map[string]string{}
	for _, x := range r.GetResources() {
		got[x.GetName()] = x.GetVersion()
	}
	eq(t, "delta", strings.Join(slices.Sorted(maps.Keys(got)), " "), strings.Join(names, " "))
	slices.Sort(others)
	eq(t, "delta, absent", fmt.Sprintf("%q", r.GetRemovedResources()), fmt.Sprintf("%q", others))

	// A client that reconnects with its versions is sent only what is new.
	w.enforce(setOf(2, "DENY bad", "ALLOW good"))
	again, err := w.client.DeltaExtensionConfigs(t.Context())
	must(t, err)
	must(t, again.Send(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: typeURL, ResourceNamesSubscribe: allNames, InitialResourceVersions: got}))
	r, err = again.Recv()
	must(t, err)
	var changed []string
	for _, x := range r.GetResources() {
		changed = append(changed, x.GetName())
	}
	eq(t, "what is new", strings.Join(changed, " "), "chancery.http.allow chancery.tcp.allow")
	must(t, again.Send(&discoveryv3.DeltaDiscoveryRequest{ResponseNonce: r.GetNonce()}))
}

// Without policies, a client first waits, and is then told to deny everything until they arrive. Once known, they stay
// known.
func TestD26NothingKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := startInBubble(t)
		start := time.Now()
		c := w.sotw("chancery.http.deny", "chancery.tcp.deny@9", "chancery.http.allow")
		if _, err := w.client.FetchExtensionConfigs(t.Context(), &discoveryv3.DiscoveryRequest{ResourceNames: []string{"chancery.http.deny"}}); status.Code(err) != codes.Unavailable {
			t.Errorf("fetching what is not known gives %v", err)
		}
		if w.workload.Effective() != nil {
			t.Error("something is known")
		}
		got := c.next()
		eq(t, "who asks waits", time.Since(start), firstPoliciesTimeout)
		eq(t, "denied", denies(t, got["chancery.http.deny"]), "nothing-known")
		if w.workload.Effective() != nil {
			t.Error("that nothing is known is taken for policies")
		}
		c.ack()
		w.until("deny all is taken", func(s State) bool { return s.Taken == 1 && s.Consumers == 1 })
		n := w.enforce(setOf(7, "DENY bad"))
		eq(t, "denied", denies(t, c.next()["chancery.http.deny"]), "ns[foo]-policy[p0]-rule[0]")
		c.ack()
		w.until("it is taken", func(s State) bool { return s.Taken == n })
		bad := setOf(8)
		bad.Mesh.TrustDomains = []string{"no domain"}
		if _, err := w.workload.Enforce(bad); err == nil || !strings.Contains(err.Error(), "no domain") {
			t.Errorf("a set that cannot be made ready gives %v", err)
		}
		if e := w.workload.Effective(); e == nil || e.Set().Generation != 7 {
			t.Error("what was enforced before does not stand")
		}
		// If the policies arrive in time, no denial is sent.
		w.workload = NewWorkload(nil)
		c = w.sotw("chancery.http.deny")
		time.Sleep(firstPoliciesTimeout / 2)
		w.enforce(setOf(9))
		eq(t, "denied", denies(t, c.next()["chancery.http.deny"]), "")
		time.Sleep(2 * firstPoliciesTimeout)
		if e := w.workload.Effective(); e == nil || e.Set().Generation != 9 {
			t.Error("after a while nothing is known any more")
		}
	})
}

// A change is sent once to the clients subscribed to its filters, and is acknowledged when all of them have it. An
// unchanged filter is not sent again, and counts as acknowledged.
func TestChanges(t *testing.T) {
	w := start(t)
	n := w.enforce(setOf(1, "DENY bad"))
	a := w.sotw("chancery.http.deny")
	b := w.sotw("chancery.http.allow")
	a.next()
	b.next()
	w.until("both are there, nobody has taken anything", func(s State) bool { return s.Consumers == 1 && s.Taken == 0 })
	a.ack()
	b.ack()
	w.until("both have taken it", func(s State) bool { return s.Taken == n })
	next := w.enforce(setOf(2, "DENY worse"))
	eq(t, "what is sent", namesOf(a.next()), "chancery.http.deny")
	eq(t, "before it is acknowledged", w.until("the other one need not be sent anything", func(State) bool { return true }).Taken, n)
	a.ack()
	w.until("both have it", func(s State) bool { return s.Taken == next })
	b.ack("chancery.http.allow", "chancery.http.jwt") // a new subscription gets a response without a policy change
	eq(t, "what is sent", namesOf(b.next()), "chancery.http.allow chancery.http.jwt")
	w.until("what was asked for anew is not taken", func(s State) bool { return s.Taken == 0 })
	b.ack()
	w.until("it is", func(s State) bool { return s.Taken == next })
	third := w.enforce(setOf(3, "DENY worse"))
	w.until("what is the same has been taken", func(s State) bool { return s.Taken == third })
	must(t, a.stream.CloseSend())
	must(t, b.stream.CloseSend())
	w.until("nobody is left", func(s State) bool { return s.Consumers == 0 && s.Taken == 0 })
}

// A rejected filter is reported with the proxy's message, and replaced by stricter ones until the policies change.
func TestRejections(t *testing.T) {
	w := start(t)
	n := w.enforce(setOf(1, "DENY bad"))
	c := w.sotw("chancery.http.deny")
	c.next()
	c.ack()
	w.until("it is taken", func(s State) bool { return s.Taken == n })
	w.enforce(setOf(2, "DENY worse"))
	c.next()
	c.nack(strings.Repeat("w", 3000))
	s := w.until("it is rejected", func(s State) bool { return len(s.Rejections) == 1 })
	if r := s.Rejections[0]; r.Resource != "chancery.http.deny" || !strings.HasPrefix(r.Consumer, "proxy-1 pid ") || len(r.Why) != maxNACKBytes || s.Taken != n {
		t.Errorf("it is %+v", s)
	}
	c.nack("again") // a second NACK of the same response
	eq(t, "the first substitute", denies(t, c.next()["chancery.http.deny"]), "ns[foo]-policy[p0]-rule[0]")
	c.nack("this too")
	eq(t, "the second substitute", denies(t, c.next()["chancery.http.deny"]), "nothing-known")
	c.ack()
	third := w.enforce(setOf(3, "DENY third"))
	eq(t, "what comes next", denies(t, c.next()["chancery.http.deny"]), "ns[foo]-policy[p0]-rule[0]")
	c.ack()
	s = w.until("it is taken", func(s State) bool { return s.Taken == third })
	eq(t, "rejections", len(s.Rejections), 0)
	// Check the log only now: a rejection is logged after the state is updated, but before the next request is read.
	if !strings.Contains(w.log.String(), "proxy rejected policies") {
		t.Errorf("the log has %s", w.log)
	}
}

// A refused client learns no reason, and requests are bounded.
func TestRefusals(t *testing.T) {
	w := start(t)
	w.enforce(setOf(1))
	refused := func(text string, code codes.Code, names ...string) {
		t.Helper()
		_, err := w.sotw(names...).stream.Recv()
		wantCode(t, err, code, text)
		delta, err := w.client.DeltaExtensionConfigs(t.Context())
		must(t, err)
		must(t, delta.Send(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: typeURL, ResourceNamesSubscribe: names}))
		_, err = delta.Recv()
		wantCode(t, err, code, text)
		_, err = w.client.FetchExtensionConfigs(t.Context(), &discoveryv3.DiscoveryRequest{ResourceNames: names})
		wantCode(t, err, code, text)
	}
	var many []string
	for i := range maxNames + 1 {
		many = append(many, fmt.Sprint(i))
	}
	refused("at most", codes.InvalidArgument, many...)
	refused("bytes long", codes.InvalidArgument, strings.Repeat("x", maxNameLen+1))
	if _, err := w.client.FetchExtensionConfigs(t.Context(), &discoveryv3.DiscoveryRequest{TypeUrl: "type.googleapis.com/other"}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("another type gives %v", err)
	}
	w.refuse = errors.New("a secret reason")
	_, err := w.client.FetchExtensionConfigs(t.Context(), &discoveryv3.DiscoveryRequest{ResourceNames: allNames})
	wantCode(t, err, codes.PermissionDenied, "log")
	if strings.Contains(err.Error(), "secret") || !strings.Contains(w.log.String(), "a secret reason") {
		t.Errorf("the caller is told %v, the log has %s", err, w.log)
	}
}

// The same policies always compile to the same versions, so restarting an agent changes nothing for its proxies.
func TestVersionsLast(t *testing.T) {
	versions := func() map[string]string {
		w := NewWorkload(nil)
		if _, err := w.Enforce(setOf(1, "DENY a", "DENY b", "ALLOW c", "ALLOW d", "AUDIT e")); err != nil {
			t.Fatal(err)
		}
		p, _ := w.current()
		out := map[string]string{}
		for _, n := range allNames {
			r, err := p.resourceOf(n)
			must(t, err)
			out[n] = r.Version
		}
		return out
	}
	first := versions()
	for range 20 {
		if again := versions(); !maps.Equal(first, again) {
			t.Fatalf("versions are %v, and then %v", first, again)
		}
	}
	// Filters are compiled for a limited number of ports. On further ports, everything is denied.
	w := NewWorkload(nil)
	_, err := w.Enforce(setOf(1))
	must(t, err)
	p, _ := w.current()
	for i := range maxPorts - 1 {
		_, err := p.resourceOf(fmt.Sprintf("chancery.http.deny@%d", i+1))
		must(t, err)
	}
	r, err := p.resourceOf("chancery.http.deny@60000")
	if err == nil || r == nil || denies(t, unpack(t, r.Packed)["chancery.http.deny@60000"]) != "nothing-known" {
		t.Errorf("beyond the bound it is %v, %v", r, err)
	}
}

// A client that exceeds the limit on ports does not block updates for the ports that are already served.
func TestPortsStay(t *testing.T) {
	w := start(t)
	w.enforce(setOf(1, "DENY bad"))
	served := w.sotw("chancery.http.deny@8080")
	served.next()
	served.ack()
	var many []string
	for port := range 200 {
		many = append(many, fmt.Sprintf("chancery.http.deny@%d", port+1))
	}
	greedy := w.sotw(many...)
	first := greedy.next()
	eq(t, "what has no room", strings.Contains(denies(t, first["chancery.http.deny@200"]), "nothing-known"), true)
	for generation := range uint64(3) {
		// Compile the greedy client's ports first, before the other client can request its own.
		set := setOf(generation+2, "DENY worse"+strings.Repeat("r", int(generation)))
		next, err := policy.NewEffective(set)
		must(t, err)
		p := &policies{effective: next}
		_, err = p.get("", scope{})
		must(t, err)
		w.workload.mu.Lock()
		w.workload.set(p)
		for port := range 200 {
			p.get("", scope{port: uint16(port + 1)})
		}
		w.workload.mu.Unlock()
		eq(t, "what is new", strings.Contains(denies(t, served.next()["chancery.http.deny@8080"]), set.Authorizations[0].Ref.Name), true)
		served.ack()
		greedy.next()
		greedy.ack()
	}
}
