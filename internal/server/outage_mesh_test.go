package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent/renewal"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/csr/jwt/jwttest"
	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/internal/server/stores"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
)

// outageMesh is up to three whole servers and an agent, on the fake clock of synctest. They talk gRPC and TLS over a
// network in memory, and the agent finds the servers through DNS.
type outageMesh struct {
	t       *testing.T
	dir     string
	config  string // added to each server's
	began   time.Time
	log     tailBuffer
	store   faultyStore
	kms     [3]faultyKMS
	parent  *faultyParent // nil for none
	network faultyNetwork
	dns     faultyDNS

	servers     []*Server
	stopServers func()
	agent       *agent.Keeper
}

// inBubble runs a test on the fake clock.
func inBubble(t *testing.T, f func(*testing.T)) {
	// The standard library creates channels for the whole process on first use, which must not be in a bubble.
	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)
	signal.Stop(hup)
	var dns faultyDNS
	dns.set(refusing)
	dns.resolver().LookupHost(t.Context(), "chancery.test.")
	synctest.Test(t, f)
}

// newOutageMesh creates the CA, under parent if that is not nil. Nothing runs yet.
func newOutageMesh(t *testing.T, replicas int, config string, parent *faultyParent) *outageMesh {
	m := &outageMesh{t: t, dir: t.TempDir(), config: config, parent: parent, began: time.Now()}
	m.servers = make([]*Server, replicas)
	if shm, err := os.MkdirTemp("/dev/shm", "chancery-outage-"); err == nil { // days of syncs are slow on a disk
		t.Cleanup(func() { os.RemoveAll(shm) })
		m.dir = shm
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the last log lines:\n%s", m.log.String())
		}
		time.Sleep(time.Minute) // for calls that still hang
	})
	m.store.Store = must(store.CreateSQLite(t.Context(), filepath.Join(m.dir, "state.db")))
	t.Cleanup(func() { m.store.Store.Close() })
	m.kms[0].keys = keys.NewMemory()
	m.kms[1].keys, m.kms[2].keys = m.kms[0].keys, m.kms[0].keys
	var roots []*x509.Certificate
	if parent != nil {
		roots = append(roots, parent.root.Cert)
	}
	m.check(InitWithRoots(t.Context(), m.settings(0), roots, io.Discard))
	return m
}

func (m *outageMesh) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("after %s: %v", time.Since(m.began), err)
	}
}

func (m *outageMesh) logger(name string) *slog.Logger {
	return slog.New(slog.NewTextHandler(&m.log, nil)).With("in", name)
}

// settings returns a replica's config. It names PostgreSQL only because replicas need a shared store.
func (m *outageMesh) settings(i int) *Settings {
	dir := filepath.Join(m.dir, fmt.Sprint("ca-", i))
	m.check(os.MkdirAll(dir, 0o700))
	m.check(os.WriteFile(filepath.Join(dir, "jwks.json"), jwttest.KeySet(m.t, "p256"), 0o600))
	state := fmt.Sprintf("{postgres: {url: %q}, sealingKey: ../state.key, replica: ca-%d}",
		"postgres:///unused?host="+m.dir, i)
	text := strings.Replace(minimal, "{sqlite: state/state.db}", state, 1) + "jwt: {}\n" + m.config
	s, err := parseConfig([]byte(text), filepath.Join(dir, "server.yaml"))
	m.check(err)
	s.stateStore, s.keys.opened = stores.Using(s.stateStore, &m.store), &m.kms[i]
	return s
}

// background runs f until the returned function is called or the test ends.
func (m *outageMesh) background(f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- f(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			m.t.Error(err)
		}
	})
	m.t.Cleanup(stop)
	return stop
}

// startServers starts the replicas at 192.0.2.N0 and up, and points DNS at them.
func (m *outageMesh) startServers(n int) {
	var addresses []netip.Addr
	stops := make([]func(), len(m.servers))
	for i := range m.servers {
		logger := m.logger(fmt.Sprint("ca-", i))
		s, err := Open(m.t.Context(), m.settings(i), logger)
		m.check(err)
		if m.parent != nil { // the server's list of components has the same pointer
			*s.parent = Renewer{renewer: renewal.New(renewal.Config{
				Name: "test", Parent: m.parent, Authority: s.authority, Domain: s.settings.domain,
				Asked: m.parent.lifetime, MinLife: s.settings.profile.DefaultTTL(), Logger: logger,
				Metrics: prometheus.NewRegistry(),
			})}
		}
		addresses = append(addresses, netip.AddrFrom4([4]byte{192, 0, 2, byte(10*n + i)}))
		s.listener = m.network.listen(addresses[i].String() + ":8443")
		s.metrics, s.admin = bufconn.Listen(1), bufconn.Listen(1)
		m.servers[i] = s
		stops[i] = m.background(func(ctx context.Context) error {
			defer s.Close()
			return s.Run(ctx, nil)
		})
	}
	m.stopServers = func() {
		for _, stop := range stops {
			stop()
		}
	}
	m.dns.addresses.Store(&addresses)
}

func (m *outageMesh) clientConfig() client.Config {
	return client.Config{
		Servers: []string{"chancery.test.:8443"}, Resolver: m.dns.resolver(), Dial: m.network.dial,
		Domain: must(trust.ParseDomain("cluster.local")), Cluster: "Kubernetes",
		ID:    must(trust.ParseID("spiffe://cluster.local/ns/foo/sa/web")),
		Roots: client.RootsFile(filepath.Join(m.dir, "ca-0", "roots.pem")),
		Token: func(context.Context) (string, error) {
			return jwttest.Sign(m.t, "p256", "p256", jose.ES256, jwttest.Claims()), nil
		},
	}
}

func (m *outageMesh) startAgent() {
	logger := m.logger("agent")
	table := must(consumers.Open(consumers.Config{File: filepath.Join(m.dir, "consumers"), Logger: logger}))
	m.t.Cleanup(func() { table.Close() })
	m.agent = agent.NewKeeper(agent.KeeperConfig{Client: m.clientConfig(), Logger: logger, Table: table})
	m.background(m.agent.Run)
}

// start starts everything, and lets it settle.
func (m *outageMesh) start() {
	m.t.Helper()
	m.startServers(1)
	m.startAgent()
	m.within(time.Minute, m.ready, m.agentWorks, m.agentHasCRLs)
	time.Sleep(time.Minute)
}

// ready returns an error unless all servers are ready.
func (m *outageMesh) ready() (err error) {
	for _, s := range m.servers {
		err = errors.Join(err, s.ready())
	}
	return err
}

// unready returns an error if a server is ready.
func (m *outageMesh) unready() error {
	if slices.ContainsFunc(m.servers, func(s *Server) bool { return s.ready() == nil }) {
		return errors.New("a server reports that it is ready")
	}
	return nil
}

// agentWorks returns an error unless a proxy would accept the agent's SVID with the roots and CRLs that it serves.
func (m *outageMesh) agentWorks() error {
	id, _ := m.agent.Current()
	if id == nil {
		return errors.New("the agent has no SVID")
	}
	if crls := id.Bundle.CRLs(); crls != nil {
		if err := crls.Covers(id.Leaf(), time.Now().Add(-time.Minute)); err != nil {
			return err
		}
	}
	_, _, err := trust.Verify(id.Chain, id.Bundle.Of, time.Now())
	return err
}

// agentHasCRLs always passes under a parent, where proxies get CRLs only while something is revoked.
func (m *outageMesh) agentHasCRLs() error {
	if id, _ := m.agent.Current(); m.parent == nil && (id == nil || id.Bundle.CRLs() == nil) {
		return errors.New("the agent serves no CRLs")
	}
	return nil
}

// svidExpiry returns when the agent's SVID expires.
func (m *outageMesh) svidExpiry() time.Time {
	id, _ := m.agent.Current()
	return id.NotAfter()
}

// issue requests a certificate once, like a new pod.
func (m *outageMesh) issue(ttl time.Duration) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), 15*time.Second)
	defer cancel()
	c := m.clientConfig()
	c.TTL = ttl
	chain, _, err := client.New(c).Issue(ctx, must(ca.GenerateKey(ca.P256)))
	if err != nil {
		return nil, fmt.Errorf("a new pod gets no certificate: %w", err)
	}
	return chain[0], nil
}

func (m *outageMesh) issues() error {
	_, err := m.issue(0)
	return err
}

func (m *outageMesh) issuesNothing() error {
	if m.issues() == nil {
		return errors.New("a certificate was issued")
	}
	return nil
}

func (m *outageMesh) signsJWTs() error {
	ctx, cancel := context.WithTimeout(m.t.Context(), 15*time.Second)
	defer cancel()
	_, err := client.New(m.clientConfig()).SignJWT(ctx, &chanceryv1.SignJWTRequest{Audiences: []string{"db"}})
	return err
}

func (m *outageMesh) issuerExpiry() time.Time { return m.servers[0].authority.InUse().NotAfter() }

// throughout checks conditions until a time: every minute at first and at last, and up to every 20 minutes between.
func (m *outageMesh) throughout(end time.Time, conditions ...func() error) {
	m.t.Helper()
	for from := time.Now(); time.Now().Before(end); {
		for _, holds := range conditions {
			m.check(holds())
		}
		step := min(time.Since(from)/2, time.Until(end)/2, 20*time.Minute)
		time.Sleep(min(max(step, time.Minute), time.Until(end)))
	}
}

// within waits until all conditions hold.
func (m *outageMesh) within(limit time.Duration, conditions ...func() error) {
	m.t.Helper()
	from := time.Now()
	for _, holds := range conditions {
		for err := holds(); err != nil; err = holds() {
			if time.Since(from) >= limit {
				m.check(fmt.Errorf("not within %s: %w", limit, err))
			}
			time.Sleep(time.Second)
		}
	}
	m.t.Logf("took %s of at most %s", time.Since(from), limit)
}

// recovers checks that everything works again within a time, and keeps working past the leases and heartbeats.
func (m *outageMesh) recovers(limit time.Duration) {
	m.t.Helper()
	all := []func() error{m.ready, m.agentWorks, m.agentHasCRLs, m.issues, m.signsJWTs}
	m.within(limit, all...)
	m.throughout(time.Now().Add(5*time.Minute), all...)
}

// tailBuffer keeps the last lines of a log.
type tailBuffer struct {
	mu    sync.Mutex
	lines []string
}

func (b *tailBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = append(b.lines[max(0, len(b.lines)-40):], string(p))
	return len(p), nil
}

func (b *tailBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.lines, "")
}
