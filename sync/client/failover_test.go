package client_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/csr/csrtest"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
)

// hanging returns an address that accepts connections, as a paused server's kernel does, and nothing more.
func (w *issuanceServer) hanging() string {
	return w.accept(func(conn net.Conn) { context.AfterFunc(w.t.Context(), func() { conn.Close() }) })
}

// ended returns an address that closes every connection immediately, and a counter of those connections.
func (w *issuanceServer) ended() (addr string, connections *atomic.Int32) {
	connections = new(atomic.Int32)
	return w.accept(func(conn net.Conn) {
		connections.Add(1)
		conn.Close()
	}), connections
}

// accept returns an address whose connections are passed to handle.
func (w *issuanceServer) accept(handle func(net.Conn)) string {
	l, addr := w.listen("127.0.0.1:0")
	w.t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			handle(conn)
		}
	}()
	return addr
}

// silent serves Issue and never answers.
type silent struct {
	chanceryv1.UnimplementedIssuanceServer
	calls atomic.Int32
}

func (s *silent) Issue(ctx context.Context, _ *chanceryv1.IssueRequest) (*chanceryv1.IssueResponse, error) {
	s.calls.Add(1)
	<-ctx.Done()
	return nil, ctx.Err()
}

func (w *issuanceServer) silent() (*silent, string) {
	s := new(silent)
	g := grpc.NewServer(grpc.Creds(credentials.NewTLS(trust.ServerTLS(w.own.Load))))
	chanceryv1.RegisterIssuanceServer(g, s)
	l, addr := w.listen("127.0.0.1:0")
	go g.Serve(l)
	w.t.Cleanup(g.Stop)
	return s, addr
}

// noSuchName has an empty label, so the resolver refuses it without asking a DNS server, which may be slow or absent.
const noSuchName = "nobody..invalid:443"

// issueWithin calls Issue concurrently from several new clients, and returns their errors.
func (w *issuanceServer) issueWithin(limit time.Duration, clients int, servers ...string) []error {
	cfg := w.config()
	cfg.Servers = servers
	out := make([]error, clients)
	var wg sync.WaitGroup
	for i := range out {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(w.t.Context(), limit)
			defer cancel()
			_, _, out[i] = client.New(cfg).Issue(ctx, newKey())
		})
	}
	wg.Wait()
	return out
}

func (w *issuanceServer) wantAll(errs []error) {
	w.t.Helper()
	for _, err := range errs {
		if err != nil {
			w.t.Error(err)
		}
	}
}

// A renewal fails over from servers that are down, hung before or during the call, not ready, or impostors, in any
// order and within the rotator's timeout.
func TestIssueGoesToTheNextServer(t *testing.T) { simulate(t, testIssueGoesToTheNextServer) }

func testIssueGoesToTheNextServer(t *testing.T, w *issuanceServer) {
	const refused = "127.0.0.1:1"
	_, quiet := w.silent()
	dead, _ := w.ended()
	notReady, _ := w.serve("127.0.0.1:0", func(c *csr.Config) {
		c.Authority = &csrtest.Authority{Domain: td, Issuer: func() (*ca.Issuer, error) { return nil, errors.New("the store is away") }}
	})
	foreign := newOfflineServer(t)
	foreign.network = w.network
	impostor, _ := foreign.serve("127.0.0.1:0")
	for name, others := range map[string][]string{
		"refused": {refused}, "ends connections": {dead}, "paused": {w.hanging()}, "paused in the call": {quiet},
		"not ready": {notReady}, "an impostor": {impostor}, "all of them": {refused, dead, notReady, impostor},
	} {
		if err := errors.Join(w.issueWithin(15*time.Second, 8, append(others, w.addr)...)...); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestIssuePassesOverAnUnknownName(t *testing.T) {
	w := startServer(t)
	w.wantAll(w.issueWithin(15*time.Second, 1, noSuchName, w.addr))
}

func TestTheErrorNamesEachServer(t *testing.T) {
	t.Parallel()
	w := startServer(t)
	notReady, _ := w.serve("127.0.0.1:0", func(c *csr.Config) {
		c.Authority = &csrtest.Authority{Domain: td, Issuer: func() (*ca.Issuer, error) { return nil, errors.New("the store is away") }}
	})
	dead := process.FreeAddr(t)
	paused := w.hanging()
	err := w.issueWithin(15*time.Second, 1, dead, paused, notReady, noSuchName)[0]
	for _, want := range []string{"all servers failed", dead + ": ", "connection refused", paused + ": ", notReady + ": ", csr.ReasonNotReady, noSuchName + ": ", "no such host"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not say %q: %v", want, err)
		}
	}
	if r, ok := errors.AsType[*client.Refused](err); !ok || r.RetryAfter() == 0 {
		t.Errorf("what the server said of waiting is lost: %+v", r)
	}
	if err := w.issueWithin(4*time.Second, 1, dead)[0]; err == nil || !strings.Contains(err.Error(), "server "+dead+": ") {
		t.Errorf("a single server: %v", err)
	}
}

// A request that one server refuses by policy, or because it is busy, is not retried on another server.
func TestRefusalsAreNotTakenElsewhere(t *testing.T) {
	var asked sync.Map // keyed by server
	counted := func(c *csr.Config) {
		issuer := c.Authority.(*csrtest.Authority).Issuer
		c.Authority = &csrtest.Authority{Domain: td, Issuer: func() (*ca.Issuer, error) { asked.Store(c, true); return issuer() }}
	}
	w := startServer(t)
	for _, tc := range []struct {
		name   string
		change func(*csr.Config)
		ask    func(*client.Config)
		reason string
	}{
		{"unknown cluster", func(*csr.Config) {}, func(c *client.Config) { c.Cluster = "west" }, csr.ReasonCluster},
		{"another's identity", func(*csr.Config) {}, func(c *client.Config) { c.ID = must(trust.WorkloadID(td, "foo", "db")) }, csr.ReasonTokenNoPod},
		{"busy", func(c *csr.Config) { c.Admission.Global = admission.Rate{PerSecond: 1e-9, Burst: 1} }, func(*client.Config) {}, csr.ReasonBusy},
	} {
		t.Run(tc.name, func(t *testing.T) {
			a, _ := w.serve("127.0.0.1:0", tc.change, counted)
			b, _ := w.serve("127.0.0.1:0", tc.change, counted)
			cfg := w.config()
			cfg.Servers = []string{a, b}
			tc.ask(&cfg)
			c := client.New(cfg)
			if tc.reason == csr.ReasonBusy { // use up each server's burst of one
				w.wantAll(append(w.issueWithin(20*time.Second, 1, a), w.issueWithin(20*time.Second, 1, b)...))
			}
			asked.Clear()
			_, err := issue(t, c)
			if r, ok := errors.AsType[*client.Refused](err); !ok || r.Reason != tc.reason {
				t.Errorf("got %v, want %s", err, tc.reason)
			}
			n := 0
			for range asked.Range {
				n++
			}
			if n != 1 {
				t.Errorf("%d servers were asked", n)
			}
		})
	}
}

// A server that failed is tried last for a while, so that its failure does not slow down every call.
func TestAFailedServerIsAvoided(t *testing.T) { simulate(t, testAFailedServerIsAvoided) }

func testAFailedServerIsAvoided(t *testing.T, w *issuanceServer) {
	dead, connections := w.ended()
	cfg := w.config()
	cfg.Servers = []string{dead, w.addr}
	c := client.New(cfg)
	for connections.Load() == 0 { // until the dead server is picked
		wantIssued(t, c)
	}
	for range 50 {
		wantIssued(t, c)
	}
	if n := connections.Load(); n > 3 {
		t.Errorf("a dead server was tried %d times", n)
	}
}

// Calls spread over all servers.
func TestCallsSpread(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	simulate(t, testCallsSpread)
}

func testCallsSpread(t *testing.T, w *issuanceServer) {
	var addrs []string
	var calls [4]atomic.Int32
	for i := range calls {
		addr, _ := w.serve("127.0.0.1:0", func(c *csr.Config) {
			c.Distributor = &csrtest.Distributor{OnCheckpoints: func() []string { calls[i].Add(1); return nil }} // called once per response
		})
		addrs = append(addrs, addr)
	}
	for range 40 {
		w.wantAll(w.issueWithin(20*time.Second, 5, addrs...))
	}
	for i := range calls {
		if n := calls[i].Load(); n < 20 || n > 90 {
			t.Errorf("server %d was asked %d times of 200", i, n)
		}
	}
}

// nameServer is a fake DNS server that resolves chancery.test to hosts, or does not respond if mute is set.
type nameServer struct {
	mu    sync.Mutex // guards all
	hosts []string
	mute  bool
}

func (n *nameServer) set(mute bool, hosts ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mute = mute
	n.hosts = hosts
}

func (n *nameServer) answer(query []byte) []byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	var m dnsmessage.Message
	if n.mute || m.Unpack(query) != nil || len(m.Questions) != 1 {
		return nil
	}
	q := m.Questions[0]
	m.Header.Response = true
	m.Additionals = nil
	if q.Type == dnsmessage.TypeA {
		for _, h := range n.hosts {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: 1}, Body: &dnsmessage.AResource{A: [4]byte(net.ParseIP(h).To4())},
			})
		}
	}
	return must(m.Pack())
}

// newNameServer starts a nameServer, and returns it with a resolver that uses it.
func newNameServer(t *testing.T) (*nameServer, *net.Resolver) {
	n := new(nameServer)
	l := must(net.ListenPacket("udp", "127.0.0.1:0"))
	t.Cleanup(func() { l.Close() })
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", l.LocalAddr().String())
	}}
	go func() {
		buf := make([]byte, 2048)
		for {
			size, from, err := l.ReadFrom(buf)
			if err != nil {
				return
			}
			if out := n.answer(buf[:size]); out != nil {
				l.WriteTo(out, from)
			}
		}
	}()
	return n, resolver
}

// TestMoreAddressesThanAreConsidered checks that one call tries at most 8 of a name's many addresses, and that every
// address is eventually chosen.
func TestMoreAddressesThanAreConsidered(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	names, resolver := newNameServer(t)
	var hosts []string
	for i := range 70 { // as many as fit in one UDP response
		hosts = append(hosts, fmt.Sprintf("127.0.1.%d", i+1))
	}
	names.set(false, hosts...)
	seen := map[string]bool{}
	for range 2000 { // each call omits a given address with a probability of about 0.9
		found := client.Find(t.Context(), resolver, "chancery.test.:1")
		if len(found) == 0 || len(found) > 8 {
			t.Fatalf("a call tries %d addresses", len(found))
		}
		for _, addr := range found {
			seen[addr] = true
		}
		if len(seen) == len(hosts) {
			return
		}
	}
	t.Errorf("only %d of %d addresses are ever tried", len(seen), len(hosts))
}

// A name is looked up for each call, and each of its addresses is a server.
func TestNamesWithSeveralAddresses(t *testing.T) {
	w := startServer(t)
	names, resolver := newNameServer(t)
	w.resolver = resolver
	a, stopA := w.serve(process.FreeAddr(t))
	_, port, err := net.SplitHostPort(a)
	if err != nil {
		t.Fatal(err)
	}
	_, stopB := w.serve("127.0.0.2:" + port)
	name := "chancery.test.:" + port
	names.set(false, "127.0.0.1", "127.0.0.2")
	w.wantAll(w.issueWithin(15*time.Second, 10, name))
	stopA()
	w.wantAll(w.issueWithin(15*time.Second, 10, name))
	names.set(false, "127.0.0.3") // the server has moved
	w.serve("127.0.0.3:" + port)
	stopB()
	cfg := w.config()
	cfg.Servers = []string{name}
	c := client.New(cfg)
	wantIssued(t, c)
	names.set(false, "127.0.0.1")
	if _, err := issue(t, c); err == nil || !strings.Contains(err.Error(), name+" at 127.0.0.1:"+port+": ") {
		t.Errorf("the old address: %v", err)
	}
	names.set(false, "127.0.0.3")
	wantIssued(t, c)
	names.set(true)
	if err := w.issueWithin(20*time.Second, 1, name)[0]; err == nil || !strings.Contains(err.Error(), "chancery.test") {
		t.Errorf("a name server that does not answer: %v", err)
	}
	w.wantAll(w.issueWithin(15*time.Second, 4, name, w.addr)) // the lookup does not block callers for long
}

// withHub publishes one update to hub, and returns an option that makes a server use that hub.
func withHub(t testing.TB, w *issuanceServer, hub *hub.Hub) func(*csr.Config) {
	t.Helper()
	if err := hub.Publish(w.update(1, 1)); err != nil {
		t.Fatal(err)
	}
	return func(c *csr.Config) { c.Agents = hub }
}

func until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within 30 s: %s", what)
		}
	}
}

func connected(h *hub.Hub) int { n, _ := h.Counts(); return n }

// Agents spread over the servers. When one server stops, its agents move to the other without logging a warning. After
// all servers have been down, the agents reconnect.
func TestSyncMovesOnDrainAndComesBack(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	simulate(t, testSyncMovesOnDrainAndComesBack)
}

func testSyncMovesOnDrainAndComesBack(t *testing.T, w *issuanceServer) {
	hubs := [2]*hub.Hub{hub.New(hub.Config{}), hub.New(hub.Config{})}
	a, stopA := w.serve("127.0.0.1:0", withHub(t, w, hubs[0]))
	b, stopB := w.serve("127.0.0.1:0", withHub(t, w, hubs[1]))
	cfg := w.config()
	cfg.Servers = []string{a, b}
	const n = 30
	var all []*syncAgent
	for range n {
		all = append(all, w.startSync(cfg))
	}
	until(t, "all have a stream", func() bool { return connected(hubs[0])+connected(hubs[1]) == n })
	if x := connected(hubs[0]); x < 3 || x > n-3 {
		t.Errorf("%d of %d are on one of two servers", x, n)
	}
	stopA()
	until(t, "all are on the other", func() bool { return connected(hubs[1]) == n })
	for _, x := range all {
		if log := x.log.String(); strings.Contains(log, "level=WARN") {
			t.Errorf("a drain is trouble to an agent: %s", log)
		}
	}
	stopB()
	until(t, "each finds all servers away", func() bool {
		for _, x := range all {
			if log := x.log.String(); !strings.Contains(log, "not connected to the server") || !strings.Contains(log, a) || !strings.Contains(log, b) {
				return false
			}
		}
		return true
	})
	back := hub.New(hub.Config{})
	w.serve(b, withHub(t, w, back))
	until(t, "all are back", func() bool { return connected(back) == n })
}

// The server closes streams before their connections reach the maximum age, and the agent reopens them without logging.
func TestStreamsGrowOld(t *testing.T) { simulate(t, testStreamsGrowOld) }

func testStreamsGrowOld(t *testing.T, w *issuanceServer) {
	var joined atomic.Int32
	hub := hub.New(hub.Config{History: history{updates: &joined}})
	addr, _ := w.serve("127.0.0.1:0", withHub(t, w, hub), func(c *csr.Config) { c.MaxConnectionAge = time.Second })
	cfg := w.config()
	cfg.Servers = []string{addr}
	agent := w.startSync(cfg)
	until(t, "four streams, one after the other", func() bool { return joined.Load() >= 4 })
	if log := agent.log.String(); log != "" {
		t.Errorf("it says %s", log)
	}
}

// The agent also reconnects without logging after a transport-level GOAWAY, such as load balancers send.
func TestGoAwayIsNoFailure(t *testing.T) {
	t.Parallel()
	w := startServer(t)
	s := &syncing{streams: make(chan *syncStream)}
	g := grpc.NewServer(grpc.Creds(credentials.NewTLS(trust.ServerTLS(w.own.Load))),
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionAge: 2 * time.Second, MaxConnectionAgeGrace: 100 * time.Millisecond}))
	chanceryv1.RegisterIssuanceServer(g, s)
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	go g.Serve(l)
	t.Cleanup(g.Stop)
	cfg := w.config()
	cfg.Servers = []string{l.Addr().String()}
	agent := w.startSync(cfg)
	for answered := 0; answered < 3; { // on a busy machine, a connection may reach its maximum age before the agent responds
		st := s.next(t)
		_, opened := st.Recv()
		sent := st.Send(w.update(1, 1))
		if _, err := st.Recv(); errors.Join(opened, sent, err) == nil {
			answered++
		}
		<-st.Context().Done()
	}
	if log := agent.log.String(); log != "" {
		t.Errorf("it says %s", log)
	}
}

// An agent forwards the highest high-water mark it has received to a server with a lower one, so that the server can
// detect a rolled-back store or a missed taint. The mark is sent once, and not back to the server it came from.
func TestD9AgentsCarryTheHighestMark(t *testing.T) {
	t.Parallel()
	w := startServer(t)
	hub := func(version uint64, seen chan string) *hub.Hub {
		mark := &chanceryv1.DocumentMark{Version: version, Tainted: version - 1, Mac: fmt.Append(nil, "mac of ", version)}
		return hub.New(hub.Config{History: history{mark, seen, new(atomic.Int32)}})
	}
	ahead := make(chan string, 10)
	behind := make(chan string, 10)
	first := hub(1<<32+7, ahead)
	a, stop := w.serve(process.FreeAddr(t), withHub(t, w, first))
	cfg := w.config()
	cfg.Servers = []string{a}
	agent := w.startSync(cfg)
	until(t, "the first update is applied", func() bool { _, n := agent.last(); return n > 0 })
	stop()
	w.serve(a, withHub(t, w, hub(1<<32+3, behind)))
	select {
	case got := <-behind:
		if want := fmt.Sprint(uint64(1<<32+7), " ", uint64(1<<32+6), " mac of ", uint64(1<<32+7)); got != want {
			t.Errorf("the server that is behind is told %q, want %q", got, want)
		}
	case <-time.After(wait.Limit):
		t.Fatal("the server that is behind is told nothing")
	}
	select {
	case got := <-ahead:
		t.Errorf("a server is told of its own mark: %s", got)
	case got := <-behind:
		t.Errorf("told twice: %s", got)
	default:
	}
}

// history is a hub.History with a fixed mark.
type history struct {
	mark    *chanceryv1.DocumentMark
	seen    chan string
	updates *atomic.Int32
}

func (h history) Checkpoints() []string {
	h.updates.Add(1)
	return nil
}

func (h history) HighWaterMark() *chanceryv1.DocumentMark { return h.mark }

func (h history) CheckHighWaterMark(_ context.Context, m *chanceryv1.DocumentMark) {
	h.seen <- fmt.Sprint(m.GetVersion(), " ", m.GetTainted(), " ", string(m.GetMac()))
}
