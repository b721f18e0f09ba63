package client_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/synchandler"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
)

// signing is a fake server that signs its bundles and records the credentials that callers present.
type signing struct {
	syncing
	w      *issuanceServer
	key    ed25519.PrivateKey
	bundle *chanceryv1.Bundle
	addr   string

	mu     sync.Mutex // guards all below
	agents [][]byte   // the agent ID of each Issue call
	tokens int        // number of tokens presented to Issue
	asked  []string   // the credentials presented in each GetBundle call
}

func (w *issuanceServer) newSigning(key ed25519.PrivateKey, generation uint64, roots ...*x509.Certificate) *signing {
	w.t.Helper()
	s := &signing{syncing: syncing{streams: make(chan *syncStream)}, w: w, key: key, bundle: &chanceryv1.Bundle{TrustDomain: td.String(), Generation: generation}}
	for _, r := range roots {
		s.bundle.Roots = append(s.bundle.Roots, r.Raw)
	}
	g := grpc.NewServer(grpc.Creds(credentials.NewTLS(trust.ServerTLS(w.own.Load))))
	chanceryv1.RegisterIssuanceServer(g, s)
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	go g.Serve(l)
	w.t.Cleanup(g.Stop)
	s.addr = l.Addr().String()
	return s
}

func (s *signing) signed() *chanceryv1.SignedBundle {
	if s.key == nil {
		return nil
	}
	x := trust.SignBundle(s.key, must(proto.Marshal(s.bundle)))
	return &chanceryv1.SignedBundle{Bundle: x.Bundle, Signature: x.Signature, Key: x.Key}
}

func (s *signing) GetBundle(ctx context.Context, _ *chanceryv1.GetBundleRequest) (*chanceryv1.SignedBundle, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	md, _ := metadata.FromIncomingContext(ctx)
	p, _ := peer.FromContext(ctx)
	shown := strings.Join(append(md.Get("authorization"), md.Get("clusterid")...), "")
	if certs := p.AuthInfo.(credentials.TLSInfo).State.PeerCertificates; len(certs) > 0 {
		shown += "a certificate"
	}
	s.asked = append(s.asked, shown)
	return s.signed(), nil
}

func (s *signing) Issue(ctx context.Context, r *chanceryv1.IssueRequest) (*chanceryv1.IssueResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	md, _ := metadata.FromIncomingContext(ctx)
	s.tokens += len(md.Get("authorization"))
	s.agents = append(s.agents, r.GetAgent())
	i := s.w.issuer.Load()
	req, err := x509.ParseCertificateRequest(r.GetRequests()[0].GetCsr())
	if err != nil {
		return nil, err
	}
	prepared, err := i.Prepare(must(ca.NewProfile("workload", ca.ProfileConfig{})), ca.Request{
		ID: web, PublicKey: req.PublicKey, Attestation: &ca.Attestation{Cluster: "Kubernetes", Time: time.Now()},
	})
	if err != nil {
		return nil, err
	}
	cert, err := i.Issue(ctx, prepared)
	if err != nil {
		return nil, err
	}
	chain := [][]byte{cert.DER}
	for _, c := range i.Chain() {
		chain = append(chain, c.Raw)
	}
	return &chanceryv1.IssueResponse{Bundle: s.bundle, SignedBundle: s.signed(), Results: []*chanceryv1.Result{
		{Outcome: &chanceryv1.Result_Certificate{Certificate: &chanceryv1.Certificate{SpiffeId: web.String(), Chain: chain}}},
	}}, nil
}

func (s *signing) shown() (tokens int, asked []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tokens, s.asked
}

func bundleKey() ed25519.PrivateKey {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	return must(key, err)
}

// An agent that was off during a whole root rotation cannot verify the server with serverRoots or its cached bundle. It
// fetches the bundle without sending a credential, verifies it with the pinned key, and continues. The removed root is
// no longer trusted, although serverRoots still has it. Without a pinned key, or with another one, the error names the
// remedy and the server gets no token.
func TestD6RotationSleptThrough(t *testing.T) {
	before := startServer(t)
	after := startServer(t)
	key := bundleKey()
	file := filepath.Join(t.TempDir(), "bundle")
	var log safeLog
	agent := func(file string, s *signing, roots ...*x509.Certificate) *client.Client {
		c := before.config()
		c.Servers = []string{s.addr}
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		c.RootsAt = "serverRoots, roots.pem"
		c.PinnedTrust = client.OpenPinnedTrust(client.PinnedTrustConfig{File: file, Domain: td, Logger: c.Logger})
		if len(roots) > 0 {
			c.Roots = func() ([]*x509.Certificate, error) { return roots, nil }
		}
		return client.New(c)
	}
	old := before.newSigning(key, 1, before.made.Root)
	wantIssued(t, agent(file, old))

	now := after.newSigning(key, 3, after.made.Root)
	c := agent(file, now) // after a restart
	i := wantIssued(t, c)
	if i.Bundle.Generation() != 3 || !i.Bundle.Roots()[0].Equal(after.made.Root) {
		t.Errorf("the bundle is of generation %d", i.Bundle.Generation())
	}
	if tokens, asked := now.shown(); tokens != 1 || len(asked) != 1 || asked[0] != "" {
		t.Errorf("the server was shown %d tokens, and for the bundle %q", tokens, asked)
	}
	if !strings.Contains(log.String(), "accepted roots signed by the pinned bundle key from a previously unverifiable server") {
		t.Errorf("it said %s", &log)
	}
	// serverRoots still has only the old root, which has been removed.
	tokens, _ := old.shown()
	if _, err := issue(t, agent(file, old)); err == nil || !strings.Contains(err.Error(), "chancery authority show -o pem") {
		t.Errorf("a server under the root that left: %v", err)
	}
	if again, _ := old.shown(); again != tokens {
		t.Error("a server under the root that left was given a token")
	}

	for name, tc := range map[string]struct {
		file   string
		server *signing
		want   string
	}{
		"nothing was kept":    {filepath.Join(t.TempDir(), "none"), after.newSigning(key, 3, after.made.Root), "put its output into serverRoots, roots.pem"},
		"another bundle key":  {pinned(t, before, key), after.newSigning(bundleKey(), 3, after.made.Root), "chancery authority show -o pem"},
		"an older bundle":     {pinned(t, before, key), after.newSigning(key, 0, after.made.Root), "chancery authority show -o pem"},
		"another's own roots": {pinned(t, before, key), after.newSigning(key, 3, before.made.Root), "chancery authority show -o pem"},
		"no bundle key":       {pinned(t, before, key), after.newSigning(nil, 3, after.made.Root), "chancery authority show -o pem"},
	} {
		_, err := issue(t, agent(tc.file, tc.server))
		if err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v", name, err)
		}
		if tokens, asked := tc.server.shown(); tokens != 0 || strings.Join(asked, "") != "" {
			t.Errorf("%s: the server was shown %d tokens, and %q", name, tokens, asked)
		}
		// The suggested command helps if no key is pinned, or if the pinned key has signed the server's bundle.
		if name == "nothing was kept" {
			wantIssued(t, agent(tc.file, tc.server, after.made.Root))
		}
	}
}

// pinned returns the trust state file of an agent that has contacted w's CA once and pinned key.
func pinned(t *testing.T, w *issuanceServer, key ed25519.PrivateKey) string {
	file := filepath.Join(t.TempDir(), "bundle")
	c := w.config()
	c.Servers = []string{w.newSigning(key, 1, w.made.Root).addr}
	c.PinnedTrust = client.OpenPinnedTrust(client.PinnedTrustConfig{File: file, Domain: td})
	wantIssued(t, client.New(c))
	return file
}

// TestD6SyncGoesByThePinnedKey checks that the agent accepts only bundles signed by the pinned key over Sync. It also
// rejects an older generation, and different roots under the same generation.
func TestD6SyncGoesByThePinnedKey(t *testing.T) {
	w := startServer(t)
	key := bundleKey()
	other := catest.NewSigner(t, td)
	s := w.newSigning(key, 2, w.made.Root)
	c := w.config()
	c.Servers = []string{s.addr}
	a := w.startSync(c)
	st := s.next(t)
	st.request()
	update := func(version, generation uint64, by ed25519.PrivateKey, roots ...*x509.Certificate) *chanceryv1.SyncUpdate {
		u := w.update(version, 1)
		b := &chanceryv1.Bundle{TrustDomain: td.String(), Generation: generation}
		for _, r := range roots {
			b.Roots = append(b.Roots, r.Raw)
		}
		if by != nil {
			x := trust.SignBundle(by, must(proto.Marshal(b)))
			u.SignedBundle = &chanceryv1.SignedBundle{Bundle: x.Bundle, Signature: x.Signature, Key: x.Key}
		}
		return u
	}
	if r := st.push(update(1, 2, key, w.made.Root)); r.GetAcknowledged() != 1 {
		t.Fatalf("it says %v", r)
	}
	if b, _ := a.last(); b.Generation() != 2 {
		t.Errorf("generation %d: the unsigned one beside it counted", b.Generation())
	}
	for i, tc := range []struct {
		u    *chanceryv1.SyncUpdate
		want string
	}{
		{update(10, 3, nil, w.made.Root), "is not signed"},
		{update(11, 3, bundleKey(), w.made.Root, other.Root), "the pinned key is"},
		{update(12, 1, key, w.made.Root), "generation 2 was already seen"},
		{update(13, 2, key, w.made.Root, other.Root), "two bundles of generation 2"},
	} {
		if r := st.push(tc.u); !strings.Contains(r.GetRefused(), tc.want) || r.GetAcknowledged() != 1 {
			t.Errorf("update %d: it says %v", i, r)
		}
	}
	if r := st.push(update(14, 3, key, w.made.Root, other.Root)); r.GetAcknowledged() != 14 || r.GetRefused() != "" {
		t.Errorf("it says %v", r)
	}
}

// TestD1ConsumersAreReported checks that the agent reports its consumers' state when a stream opens and after changes,
// coalescing bursts. Issue calls carry the same agent ID, and the server's reissue request reaches the Reissue
// callback.
func TestD1ConsumersAreReported(t *testing.T) {
	w := startServer(t)
	key := bundleKey()
	s := w.newSigning(key, 7, w.made.Root)
	c := w.config()
	c.Servers = []string{s.addr}
	c.Agent = bytes.Repeat([]byte{7}, 16)
	wantIssued(t, client.New(c))
	if !bytes.Equal(s.agents[0], c.Agent) {
		t.Errorf("the call named the table %x", s.agents[0])
	}
	var mu sync.Mutex // guards all below
	state := &chanceryv1.ConsumersState{Agent: c.Agent, Generation: 3, Consumers: 1, Until: timestamppb.Now()}
	changed := make(chan struct{})
	var urged []time.Duration
	set := func(generation uint64, consumers uint32) {
		mu.Lock()
		defer mu.Unlock()
		state = &chanceryv1.ConsumersState{Agent: c.Agent, Generation: generation, Consumers: consumers, Until: state.Until}
		close(changed)
		changed = make(chan struct{})
	}
	served := make(chan struct{})
	done := make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer func() { cancel(); <-done }()
	go func() {
		done <- client.New(c).Sync(ctx, consumersAgent{
			served: served,
			consumers: func() (*chanceryv1.ConsumersState, <-chan struct{}) {
				mu.Lock()
				defer mu.Unlock()
				return state, changed
			},
			reissue: func(within time.Duration) {
				mu.Lock()
				defer mu.Unlock()
				urged = append(urged, within)
			},
		})
	}()
	st := s.next(t)
	if r := st.request(); !bytes.Equal(r.GetConsumers().GetAgent(), c.Agent) || r.GetConsumers().GetGeneration() != 3 || r.GetConsumers().GetConsumers() != 1 {
		t.Errorf("first it says %v", r)
	}
	u := w.update(1, 1)
	u.Bundle.Generation = 7
	u.Reissue = &chanceryv1.Reissue{Issuers: [][]byte{w.made.Issuer.SubjectKeyId}, Within: durationpb.New(3 * time.Second)}
	if r := st.push(u); r.GetAcknowledged() != 1 {
		t.Errorf("it says %v", r)
	}
	for n := range uint32(50) { // a burst, which should be coalesced
		set(3, 10+n)
	}
	set(7, 60)
	began := time.Now()
	said := 0
	for r := st.request(); r.GetConsumers().GetGeneration() != 7; r = st.request() {
		if said++; said > 3 {
			t.Fatalf("it goes on and on: %v", r)
		}
	}
	t.Logf("the newest generation was said after %s", time.Since(began))
	set(7, 61)
	if r := st.request(); r.GetConsumers().GetConsumers() != 61 {
		t.Errorf("it says %v", r)
	}
	mu.Lock()
	defer mu.Unlock()
	if len(urged) == 0 || urged[0] != 3*time.Second {
		t.Errorf("urged to replace SVIDs within %v", urged)
	}
}

// TestD4AnswersOfAServerThatIsBehind checks that an SVID from a server with an outdated bundle is accepted if it
// verifies against the agent's newer roots, and is returned with those roots. Once its root has been removed, the SVID
// is rejected and the next server is tried.
func TestD4AnswersOfAServerThatIsBehind(t *testing.T) {
	w := startServer(t)
	next := catest.NewSigner(t, td)
	key := bundleKey()
	ahead := w.newSigning(key, 2, w.made.Root, next.Root)
	behind := w.newSigning(key, 1, w.made.Root)
	other := w.newSigning(key, 1, w.made.Root)
	kept := client.OpenPinnedTrust(client.PinnedTrustConfig{File: filepath.Join(t.TempDir(), "bundle"), Domain: td})
	agent := func(all ...*signing) *client.Client {
		c := w.config()
		c.PinnedTrust = kept
		c.Servers = nil
		for _, s := range all {
			c.Servers = append(c.Servers, s.addr)
		}
		return client.New(c)
	}
	wantIssued(t, agent(ahead))
	i := wantIssued(t, agent(behind))
	if i.Bundle.Generation() != 2 || len(i.Bundle.Roots()) != 2 || kept.Bundle().Generation() != 2 {
		t.Errorf("an SVID of a server that is behind comes with generation %d and %d roots; kept is %d", i.Bundle.Generation(), len(i.Bundle.Roots()), kept.Bundle().Generation())
	}

	signs := w.issuer.Load()
	w.issuer.Store(next.NewIssuer(3, next.Root))
	w.own.Store(w.identity(trust.SystemID(td, "server"))) // the server's own certificate still verifies
	if _, err := kept.Take(nil, w.newSigning(key, 3, next.Root).signed()); err != nil {
		t.Fatal(err)
	}
	wantIssued(t, agent(behind)) // signed under the new root
	w.issuer.Store(signs)
	before := len(behind.agents) + len(other.agents)
	if _, err := issue(t, agent(behind, other)); err == nil || !strings.Contains(err.Error(), "does not verify against the newer roots") {
		t.Errorf("an SVID under the root that left: %v", err)
	}
	if n := len(behind.agents) + len(other.agents) - before; n != 2 {
		t.Errorf("%d servers were asked, want both", n)
	}
}

// TestD13AgentLeavesAServerThatStaysBehind checks that an agent switches servers when its server keeps the stream open
// but stays on older roots or CRLs than the agent has seen, as one that is cut off from its store would.
func TestD13AgentLeavesAServerThatStaysBehind(t *testing.T) {
	w := startServer(t)
	key := bundleKey()
	next := catest.NewSigner(t, td)
	a := w.newSigning(key, 1, w.made.Root)
	b := w.newSigning(key, 1, w.made.Root)
	c := w.config()
	c.Servers = []string{a.addr, b.addr}
	c.PinnedTrust = client.OpenPinnedTrust(client.PinnedTrustConfig{Domain: td})
	agent := w.startSync(client.Behind(c, 200*time.Millisecond))
	push := func(st *syncStream, s *signing, version uint64, number int64) *chanceryv1.SyncRequest {
		u := w.update(version, number)
		u.Bundle = s.bundle
		u.SignedBundle = s.signed()
		return st.push(u)
	}
	st, at := nextOf(t, a, b)
	st.request()
	if r := push(st, at, 1, 7); r.GetAcknowledged() != 1 {
		t.Fatalf("it says %v", r)
	}
	ahead := w.newSigning(key, 2, w.made.Root, next.Root)
	if _, err := c.PinnedTrust.Take(nil, ahead.signed()); err != nil { // as if from another server's Issue response
		t.Fatal(err)
	}
	agent.set(nil)
	again, to := nextOf(t, a, b)
	if to == at {
		t.Error("it goes back to the server that is behind")
	}
	again.request()
	to.bundle = ahead.bundle
	if r := push(again, to, 1, 7); r.GetAcknowledged() != 1 {
		t.Fatalf("it says %v", r)
	}
	if r := push(again, to, 2, 6); !strings.Contains(r.GetRefused(), "lower than the previous number 7") {
		t.Fatalf("it says %v", r)
	}
	if _, at = nextOf(t, a, b); at == to {
		t.Error("it goes back to the server that has older CRLs")
	}
	if !strings.Contains(agent.log.String(), "another server has had newer roots, CRLs or policies for a while") {
		t.Errorf("it says %s", agent.log)
	}
}

// The key of a retired root cannot be used to impersonate the server, on new connections or on existing streams.
func TestD6AStreamUnderARootThatLeft(t *testing.T) {
	w := startServer(t)
	key := bundleKey()
	next := catest.NewSigner(t, td)
	s := w.newSigning(key, 1, w.made.Root)
	c := w.config()
	c.Servers = []string{s.addr}
	agent := w.startSync(client.Behind(c, 500*time.Millisecond))
	st := s.next(t)
	st.request()
	for i, roots := range [][]*x509.Certificate{{w.made.Root}, {w.made.Root, next.Root}} {
		s.bundle = w.newSigning(key, uint64(i+1), roots...).bundle
		u := w.update(uint64(i+1), 1)
		u.Bundle = s.bundle
		u.SignedBundle = s.signed()
		if r := st.push(u); r.GetAcknowledged() != u.GetVersion() {
			t.Fatalf("it says %v", r)
		}
	}
	if strings.Contains(agent.log.String(), "no longer trusted") {
		t.Errorf("it says %s", agent.log)
	}
	w.issuer.Store(next.NewIssuer(3, next.Root))
	w.own.Store(w.identity(trust.SystemID(td, "server"))) // the open stream keeps the old certificate
	s.bundle = w.newSigning(key, 3, next.Root).bundle
	if r := st.push(&chanceryv1.SyncUpdate{Version: 3, Bundle: s.bundle, SignedBundle: s.signed()}); r.GetAcknowledged() != 3 {
		t.Fatalf("it says %v", r)
	}
	s.next(t).request()
	if log := agent.log.String(); !strings.Contains(log, "on this stream is no longer trusted") || strings.Contains(log, "level=WARN") {
		t.Errorf("it says %s", log)
	}
}

// nextOf waits for the next stream to either of two servers.
func nextOf(t *testing.T, a, b *signing) (*syncStream, *signing) {
	t.Helper()
	select {
	case st := <-a.streams:
		st.t = t
		return st, a
	case st := <-b.streams:
		st.t = t
		return st, b
	case <-time.After(wait.Limit):
		t.Fatal("no stream")
		return nil, nil
	}
}

// consumersAgent is a client.Handler whose consumers the test controls.
type consumersAgent struct {
	synchandler.Idle
	served    <-chan struct{}
	consumers func() (*chanceryv1.ConsumersState, <-chan struct{})
	reissue   func(within time.Duration)
}

func (a consumersAgent) Served() ([]*trust.Identity, <-chan struct{}) { return nil, a.served }

func (a consumersAgent) Consumers() (*chanceryv1.ConsumersState, <-chan struct{}) {
	return a.consumers()
}

func (a consumersAgent) Reissue(_ [][]byte, within time.Duration, _ *document.Portion) {
	a.reissue(within)
}
