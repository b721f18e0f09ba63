package server

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/csr/jwt/jwttest"
	"github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
	"github.com/chancery-project/chancery/internal/server/stores"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
)

// sourceKinds are the sources of a root. The kinds parent and parent-without-root stand for protocols, whose own tests
// move each of them to a new root: Vault and cert-manager send their root, and cfssl does not.
var sourceKinds = []string{
	"sealed", "key-store", "files", "root-in-files", "parent-files", "parent", "parent-without-root", "parent-chancery",
	"offline",
}

// source is one root, with what a server needs to get issuers under it.
type source struct {
	kind, name   string
	root, signer *pkitest.CA   // nil if the server generates the root
	between      []*pkitest.CA // the certificates above a plugged-in signer
	store        *faultyKMS
	above        *sourceMesh   // the servers of a Chancery parent
	lifetime     time.Duration // of the issuers that it signs
}

func newSource(t *testing.T, kind, name string) *source {
	s := &source{kind: kind, name: name, lifetime: 7 * day}
	switch kind {
	case "sealed":
	case "parent-chancery":
		return newChanceryParent(t, name, "cluster.local", 1)
	case "key-store":
		s.store = &faultyKMS{keys: keys.NewMemory()}
	case "root-in-files", "offline", "parent-without-root":
		s.root = pkitest.New(t, "root", nil) // every root has this subject, as after a renewal by cert-manager
		s.signer = s.root
	default:
		s.root = pkitest.New(t, "root", nil)
		s.signer = pkitest.New(t, "middle", s.root)
	}
	return s
}

func (s *source) plugged() bool  { return s.kind == "files" || s.kind == "root-in-files" }
func (s *source) parented() bool { return strings.HasPrefix(s.kind, "parent") }

// key returns the config key of the source, if it has one.
func (s *source) key() string {
	switch {
	case s.plugged():
		return "issuer"
	case s.parented():
		return "parent"
	case s.store != nil:
		return "keys"
	}
	return ""
}

// config returns the value of key. sourceMesh.settings replaces the clients of remote services.
func (s *source) config() string {
	switch {
	case s.plugged():
		return "{cacerts: ca}"
	case s.kind == "parent-files":
		return fmt.Sprintf("{lifetime: %s, files: {cacerts: ../%s}}", s.lifetime, s.name)
	case s.above != nil:
		return fmt.Sprintf("{lifetime: %s, chancery: {server: 'chancery.test.:8443', serverRoots: %q, "+
			"cluster: Kubernetes, tokenFile: %s}}", s.lifetime, s.serverRoots(), s.name)
	case s.parented():
		return fmt.Sprintf("{lifetime: %s, vault: {address: 'https://%s.test', tokenFile: t}}", s.lifetime, s.name)
	}
	return fmt.Sprintf("{secrets: {namespace: %s, inCluster: true}}", s.name)
}

// Sign implements renewal.Parent.
func (s *source) Sign(_ context.Context, der []byte) ([]*x509.Certificate, error) {
	csr := must(x509.ParseCertificateRequest(der))
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		RawSubject: csr.RawSubject, URIs: csr.URIs, NotBefore: time.Now().Add(-time.Minute),
		NotAfter: time.Now().Add(s.lifetime), IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}, s.signer.Cert, csr.PublicKey, s.signer.Key)
	if err != nil {
		return nil, err
	}
	chain := []*x509.Certificate{must(x509.ParseCertificate(cert))}
	if s.signer != s.root {
		chain = append(chain, s.signer.Cert, s.root.Cert)
	}
	return chain, nil
}

// phaseStore lets a rotation enter its next phase only when the test has released the current one.
type phaseStore struct {
	*faultyStore
	sealer *keys.Sealer
	on     atomic.Bool // see holdPhases
	held   atomic.Bool
}

func (s *phaseStore) phase(data []byte, version uint64) document.Phase {
	for _, state := range must(document.Decode(data, version, s.sealer)).Domains {
		if r := state.Rotation; r != nil {
			return r.Phase
		}
	}
	return ""
}

func (s *phaseStore) Replace(ctx context.Context, old, next uint64, data []byte) error {
	if !s.on.Load() {
		return s.faultyStore.Replace(ctx, old, next, data)
	}
	stored, version, err := s.Load(ctx)
	if err != nil {
		return err
	}
	from, to := s.phase(stored, version), s.phase(data, next)
	if version == old && from != to && from != "" && s.held.Load() {
		return errors.New("the test holds the phase")
	}
	err = s.faultyStore.Replace(ctx, old, next, data)
	if err == nil && from != to {
		s.held.Store(true)
	}
	return err
}

// sourceMesh is two whole servers and two agents on simulated time, whose sources and config can change.
type sourceMesh struct {
	*outageMesh
	phases   phaseStore
	current  *source
	previous *source // nil unless the config has both
	domain   string  // the trust domain in the config
	extra    string  // more config
	stops    []func()
	agents   []*agent.Keeper
	exits    []func() // stop the agents
}

const sourceTTL = 4 * time.Minute

// startSourceMesh starts a CA from a source, and waits until its agents accept each other.
func startSourceMesh(t *testing.T, from *source, extra string) *sourceMesh {
	m := newSourceMesh(t, from, "cluster.local", extra)
	if from.kind == "offline" {
		m.importOffline()
	}
	m.startReplicas()
	m.startAgents()
	return m
}

// newSourceMesh runs `authority init`. Nothing runs yet.
func newSourceMesh(t *testing.T, from *source, domain, extra string) *sourceMesh {
	m := &sourceMesh{
		outageMesh: &outageMesh{t: t, dir: t.TempDir(), began: time.Now()}, current: from, domain: domain, extra: extra,
	}
	if shm, err := os.MkdirTemp("/dev/shm", "chancery-sources-"); err == nil {
		t.Cleanup(func() { os.RemoveAll(shm) })
		m.dir = shm
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the last log lines:\n%s", m.log.String())
		}
		time.Sleep(time.Minute)
	})
	m.servers, m.stops = make([]*Server, 2), make([]func(), 2)
	m.store.Store = must(store.CreateSQLite(t.Context(), filepath.Join(m.dir, "state.db")))
	t.Cleanup(func() { m.store.Store.Close() })
	m.phases.faultyStore = &m.store
	m.supply(from, 0, 1)
	var roots []*x509.Certificate
	if from.root != nil && !from.plugged() {
		roots = append(roots, from.root.Cert)
	}
	m.check(InitWithRoots(t.Context(), m.settings(0), roots, io.Discard))
	m.phases.sealer = must(keys.LoadSealer(filepath.Join(m.dir, "state.key")))
	return m
}

func (m *sourceMesh) startReplicas() {
	m.dns.addresses.Store(new([]netip.Addr{clockAddress(0), clockAddress(1)}[:len(m.servers)]))
	for i := range m.servers {
		m.startReplica(i)
		m.within(time.Minute, m.servers[i].ready) // so the first one leads
	}
}

func (m *sourceMesh) startAgents() {
	for i := range 2 {
		logger := m.logger(fmt.Sprint("agent-", i))
		table := must(consumers.Open(consumers.Config{File: filepath.Join(m.dir, fmt.Sprint("table", i)), Logger: logger}))
		closeTable := sync.OnceFunc(func() { table.Close() })
		m.t.Cleanup(closeTable)
		m.agents = append(m.agents, agent.NewKeeper(agent.KeeperConfig{
			Client: m.clientConfig(), Logger: logger, Table: table,
		}))
		m.exits = append(m.exits, m.background(m.agents[i].Run), closeTable)
	}
	m.within(time.Minute, m.peersAccept)
}

// stopAgents stops the agents, so that startAgents can start new ones.
func (m *sourceMesh) stopAgents() {
	for _, exit := range m.exits {
		exit()
	}
	m.agents, m.exits = nil, nil
}

// importOffline runs `authority csr` and `authority import` while no server runs.
func (m *sourceMesh) importOffline() {
	ctx, target := m.t.Context(), Target{Settings: m.settings(0)}
	_, err := ImportIssuer(ctx, target, must(m.current.Sign(ctx, must(RequestIssuer(ctx, target, false)))))
	m.check(err)
}

// watchPeers fails the test if its agents and the others reject each other at any time until the returned function is
// called.
func (m *sourceMesh) watchPeers(others ...*agent.Keeper) (stop func()) {
	agents := slices.Concat(m.agents, others)
	return m.background(func(ctx context.Context) error {
		var checked []*trust.Identity
		for n := 0; ctx.Err() == nil; n++ {
			var now []*trust.Identity
			for _, a := range agents {
				id, _ := a.Current()
				now = append(now, id)
			}
			expired := func(id *trust.Identity) bool { return time.Now().After(id.NotAfter()) }
			if n%15 == 0 || !slices.Equal(now, checked) || slices.ContainsFunc(now, expired) { // signatures are slow
				if err := acceptEachOther(agents); err != nil {
					return fmt.Errorf("after %s: %w", time.Since(m.began), err)
				}
			}
			checked = now
			time.Sleep(time.Second)
		}
		return nil
	})
}

func (m *sourceMesh) peersAccept() error { return acceptEachOther(m.agents) }

// acceptEachOther returns an error unless each agent's roots and CRLs accept each agent's SVID.
func acceptEachOther(agents []*agent.Keeper) error {
	for _, a := range agents {
		for _, b := range agents {
			client, _ := a.Current()
			server, _ := b.Current()
			if client == nil || server == nil {
				return errors.New("an agent has no SVID")
			}
			if crls := server.Bundle.CRLs(); crls != nil {
				if err := crls.Covers(client.Leaf(), time.Now().Add(-time.Minute)); err != nil {
					return err
				}
			}
			if _, _, err := trust.Verify(client.Chain, server.Bundle.Of, time.Now()); err != nil {
				return err
			}
		}
	}
	return nil
}

// supply writes a source's files: for the given replicas if they are plugged in, with the roots of also beside its own.
func (m *sourceMesh) supply(s *source, replicas ...int) { m.supplyWith(s, nil, replicas...) }

func (m *sourceMesh) supplyWith(s, also *source, replicas ...int) {
	var dirs []string
	for _, i := range replicas {
		if s.plugged() {
			dirs = append(dirs, filepath.Join(m.dir, fmt.Sprint("ca-", i), "ca"))
		}
	}
	if s.kind == "parent-files" {
		dirs = append(dirs, filepath.Join(m.dir, s.name))
	}
	roots := []*pkitest.CA{s.root}
	if also != nil {
		roots = append(roots, also.root)
	}
	for _, dir := range dirs {
		m.check(os.MkdirAll(dir, 0o700))
		for name, text := range pkitest.CACerts(append([]*pkitest.CA{s.signer}, s.between...), roots...) {
			m.check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		}
	}
}

// settings returns a replica's config, as docs/reference/rotation.md describes it for the current and previous source.
func (m *sourceMesh) settings(i int) *Settings {
	dir := filepath.Join(m.dir, fmt.Sprint("ca-", i))
	m.check(os.MkdirAll(dir, 0o700))
	m.check(os.WriteFile(filepath.Join(dir, "jwks.json"), jwttest.KeySet(m.t, "p256"), 0o600))
	state := fmt.Sprintf("{postgres: {url: %q}, sealingKey: ../state.key, replica: ca-%d}",
		"postgres:///unused?host="+m.dir, i)
	text := strings.NewReplacer("{sqlite: state/state.db}", state, "cluster.local", m.domain).Replace(minimal) +
		m.extra +
		fmt.Sprintf("profile: {defaultTTL: %s}\n", sourceTTL)
	if key := m.current.key(); key != "" {
		text += key + ": " + m.current.config() + "\n"
	}
	switch p := m.previous; {
	case p == nil || p.key() == "" || p.plugged() && m.current.plugged():
	case p.key() == m.current.key() || p.store != nil:
		text += fmt.Sprintf("previous: {%s: %s}\n", p.key(), p.config())
	default:
		text += p.key() + ": " + p.config() + "\n"
	}
	s, err := parseConfig([]byte(text), filepath.Join(dir, "server.yaml"))
	m.check(err)
	s.stateStore = stores.Using(s.stateStore, &m.phases)
	for _, x := range []*source{m.current, m.previous} {
		for _, k := range []*KeySettings{s.keys, s.previousKeys} {
			if x != nil && k != nil && k.config.Secrets != nil && k.config.Secrets.Namespace == x.name {
				k.opened = x.store
			}
		}
		for _, p := range []*ParentSettings{s.parent, s.previousParent} {
			if x != nil && p != nil && p.config.Vault != nil && p.config.Vault.Address == "https://"+x.name+".test" {
				p.opened = x
			}
			if x != nil && x.above != nil && p != nil && p.config.Chancery != nil &&
				p.config.Chancery.ServerRoots == x.serverRoots() {
				p.network = x
			}
		}
	}
	return s
}

func (m *sourceMesh) startReplica(i int) {
	s, err := Open(m.t.Context(), m.settings(i), m.logger(fmt.Sprint("ca-", i)))
	m.check(err)
	s.listener = m.network.listen(clockAddress(i).String() + ":8443")
	s.metrics, s.admin, m.servers[i] = bufconn.Listen(1), bufconn.Listen(1), s
	m.stops[i] = m.background(func(ctx context.Context) error {
		defer s.Close()
		return s.Run(ctx, nil)
	})
}

// roll restarts the replicas in turn, each once the other is ready.
func (m *sourceMesh) roll() {
	m.t.Helper()
	for _, i := range []int{1, 0} {
		m.stops[i]()
		m.startReplica(i)
		m.within(time.Minute, m.servers[i].ready)
	}
}

// restart stops both replicas, so that no key survives in memory, and starts them again.
func (m *sourceMesh) restart() {
	m.t.Helper()
	m.stops[0]()
	m.stops[1]()
	m.startReplica(0)
	m.startReplica(1)
	m.within(10*time.Second, m.ready)
	time.Sleep(20 * time.Second) // agents back off for up to a minute if their streams keep closing at once
}

// holdPhases makes each phase wait for release.
func (m *sourceMesh) holdPhases() { m.phases.on.Store(true) }

func (m *sourceMesh) release() { m.phases.held.Store(false) }

// state returns the stored state.
func (m *sourceMesh) state() *document.DomainState {
	data, version, err := m.store.Load(m.t.Context())
	m.check(err)
	return must(document.Decode(data, version, m.servers[0].sealer)).Of(m.servers[0].settings.domain)
}

// inPhase returns a condition: the rotation is in a phase, or for "" there is none.
func (m *sourceMesh) inPhase(want document.Phase) func() error {
	return func() error {
		if r := m.state().Rotation; r == nil && want != "" || r != nil && r.Phase != want {
			return fmt.Errorf("the rotation is not in phase %q: %+v; gates %+v; findings %q", want, r,
				m.servers[0].rotation.Status().Gates, append(m.findings(0), m.findings(1)...))
		}
		return nil
	}
}

func (m *sourceMesh) activeRoot() string {
	s := m.servers[0]
	return must(s.authority.Document().Active(s.settings.domain, document.KindRoot)).ID
}

// trustsOnly returns a condition: the state and the agents have one root, and the agents' SVIDs are under it.
func (m *sourceMesh) trustsOnly(root string) func() error {
	return func() error {
		for _, a := range m.state().Authorities {
			if a.RootID() != root {
				return fmt.Errorf("the state has %s %s, under root %s instead of %s", a.Kind, a.ID, a.RootID(), root)
			}
		}
		for _, a := range m.agents {
			if id, _ := a.Current(); len(id.Bundle.All()) != 1 || pki.ID(id.Bundle.All()[0]) != root {
				return fmt.Errorf("an agent has %d roots, or not %s", len(id.Bundle.All()), root)
			}
		}
		return m.peersAccept()
	}
}

// findings returns a replica's findings about sources.
func (m *sourceMesh) findings(i int) (all []string) {
	for _, f := range checkup.Judge(must(status.StateOf(must(m.servers[i].report.Status("test"))))) {
		for _, prefix := range []string{"source.", "root.offered", "rotation.config", "issuer-files.", "key."} {
			if strings.HasPrefix(f.ID, prefix) {
				all = append(all, f.ID+" "+f.Subject+": "+f.Problem)
			}
		}
	}
	return all
}

// reports returns a condition: each replica has exactly one finding about sources, which contains all parts, or none
// without parts.
func (m *sourceMesh) reports(parts ...string) func() error {
	return func() error {
		for i := range m.servers {
			got := m.findings(i)
			if len(got) != min(len(parts), 1) ||
				slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(got[0], part) }) {
				return fmt.Errorf("replica %d reports %q; want %q", i, got, parts)
			}
		}
		return nil
	}
}

// keeps returns a condition: the state has the key of a plugged-in issuer, or lacks it.
func (m *sourceMesh) keeps(s *source, want bool) func() error {
	return func() error {
		if x := m.state().Get(document.KindIssuer, pki.ID(s.signer.Cert)); (x != nil && x.HasKey()) != want {
			return fmt.Errorf("the state has the key of %s: %t; want %t", s.name, !want, want)
		}
		return nil
	}
}
