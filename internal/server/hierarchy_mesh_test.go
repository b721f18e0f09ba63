package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/csr/jwt/jwttest"
	"github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/internal/server/stores"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
)

// site is one cluster of a hierarchy on simulated time: a CA with its own store and network, and one agent.
type site struct {
	*outageMesh
	name     string
	parent   *site  // nil for the parent
	pin      string // of the parent, in the config; empty for a server that does not follow
	joins    bool   // it was added at the parent, and authenticates with its bundle key
	lifetime time.Duration
	clusters []string      // at the parent: the downstream clusters in its config
	account  string        // at the parent: their downstreamAccount
	link     faultyNetwork // to the parent
	phases   phaseStore
	stores   []*faultyStore // each replica's connection to the store
	stops    []func()
}

// hierarchyTTL is the lifetime of all leaves.
const hierarchyTTL = 4 * time.Minute

func newSite(t *testing.T, name string, replicas int) *site {
	s := &site{outageMesh: &outageMesh{t: t, dir: t.TempDir(), began: time.Now()}, name: name, lifetime: 7 * day}
	if shm, err := os.MkdirTemp("/dev/shm", "chancery-hierarchy-"); err == nil {
		t.Cleanup(func() { os.RemoveAll(shm) })
		s.dir = shm
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the last log lines of %s:\n%s", name, s.log.String())
		}
		if name == "parent" { // which is cleaned up last
			time.Sleep(time.Minute)
		}
	})
	s.servers, s.stops, s.stores = make([]*Server, replicas), make([]func(), replicas), make([]*faultyStore, replicas)
	s.store.Store = must(store.CreateSQLite(t.Context(), filepath.Join(s.dir, "state.db")))
	t.Cleanup(func() { s.store.Store.Close() })
	s.phases.faultyStore = &s.store
	var addresses []netip.Addr
	for i := range replicas {
		addresses = append(addresses, clockAddress(i))
	}
	s.dns.addresses.Store(&addresses)
	return s
}

// startParent starts a parent CA whose config lists some clusters. They all use the same service account.
func startParent(t *testing.T, replicas int, clusters ...string) *site {
	s := newSite(t, "parent", replicas)
	s.clusters = clusters
	s.create(nil)
	s.run()
	return s
}

// newDownstream creates a CA under the parent's current roots. It does not run yet.
func (s *site) newDownstream(name string, replicas int) *site {
	d := newSite(s.t, name, replicas)
	d.parent, d.pin, d.lifetime = s, s.servers[0].distributor.ServerPin(), s.lifetime
	d.create(must(s.document().Bundle(s.domain())).All())
	return d
}

// join starts a downstream server that follows the parent.
func (s *site) join(name string, replicas int) *site {
	d := s.newDownstream(name, replicas)
	d.run()
	d.within(time.Minute, d.isCurrent)
	return d
}

func (s *site) create(roots []*x509.Certificate) {
	s.check(InitWithRoots(s.t.Context(), s.settings(0), roots, io.Discard))
	s.phases.sealer = must(keys.LoadSealer(filepath.Join(s.dir, "state.key")))
}

func (s *site) run() {
	s.t.Helper()
	for i := range s.servers {
		s.startReplica(i)
		s.within(time.Minute, s.servers[i].ready)
	}
	s.startAgent()
}

func (s *site) startAgent() {
	s.t.Helper()
	c := s.clientConfig()
	c.ID = s.workload()
	c.Token = s.token("foo", s.name)
	table := must(consumers.Open(consumers.Config{File: filepath.Join(s.dir, "table"), Logger: s.logger("agent")}))
	s.t.Cleanup(func() { table.Close() })
	s.agent = agent.NewKeeper(agent.KeeperConfig{Client: c, Logger: s.logger("agent"), Table: table})
	s.background(s.agent.Run)
	s.within(time.Minute, s.agentWorks)
}

// workload returns the identity of the site's agent.
func (s *site) workload() trust.ID {
	return must(trust.ParseID("spiffe://cluster.local/ns/foo/sa/" + s.name))
}

func (s *site) token(namespace, account string) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		return jwttest.Sign(s.t, "p256", "p256", jose.ES256, jwttest.Claims(
			jwttest.Set("sub", "system:serviceaccount:"+namespace+":"+account), jwttest.SetKube("namespace", namespace),
			jwttest.SetKube("serviceaccount", jwttest.Object{"name": account, "uid": account}),
			jwttest.SetKube("pod", jwttest.Object{"name": account + "-0", "uid": account + "-0"}),
		)), nil
	}
}

func (s *site) settings(i int) *Settings {
	dir := filepath.Join(s.dir, fmt.Sprint("ca-", i))
	s.check(os.MkdirAll(dir, 0o700))
	s.check(os.WriteFile(filepath.Join(dir, "jwks.json"), jwttest.KeySet(s.t, "p256"), 0o600))
	state := fmt.Sprintf("{postgres: {url: %q}, sealingKey: ../state.key, replica: ca-%d}",
		"postgres:///unused?host="+s.dir, i)
	text := strings.Replace(minimal, "{sqlite: state/state.db}", state, 1)
	for _, name := range s.clusters {
		text += fmt.Sprintf("- {name: %s, issuer: %q, audiences: [%s], jwksFile: jwks.json, downstreamAccount: %q}\n",
			name, jwttest.Issuer, jwttest.Audience, s.account)
	}
	text += fmt.Sprintf("issuanceLog: log\nprofile: {defaultTTL: %s, maxTTL: %[1]s}\n", hierarchyTTL) + s.config
	if len(s.clusters) > 0 {
		text += "issuers: [{identity: 'spiffe://cluster.local/ns/chancery/sa/server', maxLifetime: 168h}, " +
			"{identity: 'spiffe://cluster.local/ns/chancery/sa/other', maxLifetime: 168h}]\n"
	}
	if s.parent != nil {
		text += fmt.Sprintf("parent: {lifetime: %s, chancery: {server: 'chancery.test.:8443', cluster: %s, "+
			"tokenFile: t, serverRoots: %q, bundleKey: %q}}\n",
			s.lifetime, s.name, filepath.Join(s.parent.dir, "ca-0", "roots.pem"), s.pin)
	}
	if s.joins {
		text = strings.Replace(text, "tokenFile: t,", "joinTokenFile: ../join-token,", 1)
	}
	settings, err := parseConfig([]byte(text), filepath.Join(dir, "server.yaml"))
	s.check(err)
	s.stores[i] = &faultyStore{Store: &s.phases}
	settings.stateStore = stores.Using(settings.stateStore, s.stores[i])
	if s.parent != nil {
		settings.parent.network = s
	}
	return settings
}

// connect implements parentNetwork.
func (s *site) connect(c *client.Config) {
	parent := s.parent
	c.Resolver = parent.dns.resolver()
	if !s.joins {
		c.Token = s.token("chancery", "server")
	}
	c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		if err := s.link.pass(ctx, time.Hour); err != nil {
			return nil, err
		}
		conn, err := parent.network.dial(ctx, address)
		if err != nil {
			return nil, err
		}
		return &lossyConn{Conn: conn, network: &s.link, closed: make(chan struct{})}, nil
	}
}

func (s *site) startReplica(i int) {
	server, err := Open(s.t.Context(), s.settings(i), s.logger(fmt.Sprint("ca-", i)))
	s.check(err)
	server.listener = s.network.listen(clockAddress(i).String() + ":8443")
	server.metrics, server.admin, s.servers[i] = bufconn.Listen(1), bufconn.Listen(1), server
	s.stops[i] = s.background(func(ctx context.Context) error {
		defer server.Close()
		return server.Run(ctx, nil)
	})
}

// roll restarts the replicas in turn, with the current config.
func (s *site) roll() {
	s.t.Helper()
	for i := range s.servers {
		s.stops[i]()
		s.startReplica(i)
		s.within(time.Minute, s.servers[i].ready)
	}
}

// leader waits for a leader, and returns its index.
func (s *site) leader() (i int) {
	s.t.Helper()
	s.within(time.Minute, func() error {
		if i = slices.IndexFunc(s.servers, func(x *Server) bool { return x.authority.Drives() }); i < 0 {
			return errors.New("there is no leader")
		}
		return nil
	})
	return i
}

// killLeader stops the leader without letting it write anything more, and starts it again after its lease has expired.
func (s *site) killLeader() {
	s.t.Helper()
	i := s.leader()
	s.stores[i].set(refusing)
	s.stops[i]()
	time.Sleep(20 * time.Second)
	s.startReplica(i)
	s.within(time.Minute, s.servers[i].ready)
}

func (s *site) domain() trust.Domain { return must(trust.ParseDomain("cluster.local")) }

func (s *site) document() *document.Document {
	data, version, err := s.store.Store.Load(s.t.Context())
	s.check(err)
	return must(document.Decode(data, version, s.phases.sealer))
}

func (s *site) state() *document.DomainState { return s.document().Of(s.domain()) }

func (s *site) activeRoot() string {
	return must(s.document().Active(s.domain(), document.KindRoot)).ID
}

func (s *site) activeIssuer() string {
	return must(s.document().Active(s.domain(), document.KindIssuer)).ID
}

func (s *site) rotate(q staged.Asked) {
	s.t.Helper()
	q.Kind = document.KindRoot
	s.check(s.servers[0].rotation.Start(s.t.Context(), "test", q))
}

func (s *site) command(c staged.Change) {
	s.t.Helper()
	s.check(s.servers[0].rotation.Change(s.t.Context(), "test", c))
}

// waiting returns the lines of the gates that have not passed.
func (s *site) waiting() (lines []string) {
	for _, g := range s.servers[0].rotation.Status().Gates {
		for _, line := range g.Waiting {
			if !g.Passed {
				lines = append(lines, g.Name+": "+line)
			}
		}
	}
	return lines
}

// waitsFor returns a condition: a line of the gates contains all parts.
func (s *site) waitsFor(parts ...string) func() error {
	return func() error { return someLine(s.waiting(), parts...) }
}

func someLine(lines []string, parts ...string) error {
	if !slices.ContainsFunc(lines, func(line string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
	}) {
		return fmt.Errorf("none of %q has %q", lines, parts)
	}
	return nil
}

// inPhase returns a condition: the rotation is in a phase, or for "" there is none.
func (s *site) inPhase(want document.Phase) func() error {
	return func() error {
		if r := s.state().Rotation; r == nil && want != "" || r != nil && r.Phase != want {
			return fmt.Errorf("%s is not in phase %q: %+v; gates %q", s.name, want, r, s.waiting())
		}
		return nil
	}
}

func (s *site) findings() (all []string) {
	for _, server := range s.servers {
		for _, f := range checkup.Judge(must(status.StateOf(must(server.report.Status("test"))))) {
			all = append(all, f.ID+": "+f.Subject+" "+f.Problem)
		}
	}
	return all
}

// reports returns a condition: a finding contains all parts.
func (s *site) reports(parts ...string) func() error {
	return func() error { return someLine(s.findings(), parts...) }
}

// isCurrent returns an error unless the parent knows that this server has applied everything.
func (s *site) isCurrent() error {
	for _, c := range s.parent.servers[0].downstream.List() {
		if c.GetName() == s.name && c.GetCurrent() && c.GetSigningRoot() != "" {
			return nil
		}
	}
	return fmt.Errorf("%s is not up to date: %v; findings %q", s.name, s.parent.servers[0].downstream.List(), s.findings())
}

// accepts returns an error unless a proxy with this site's roots and CRLs accepts a chain.
func (s *site) accepts(chain []*x509.Certificate) error {
	own, _ := s.agent.Current()
	if own == nil {
		return fmt.Errorf("the agent of %s has no SVID", s.name)
	}
	if crls := own.Bundle.CRLs(); crls != nil {
		if err := errors.Join(crls.Covers(chain[0], time.Now().Add(-time.Minute)), crls.Check(chain[0])); err != nil {
			return err
		}
	}
	_, _, err := trust.Verify(chain, own.Bundle.Of, time.Now())
	return err
}

// allAccept returns a condition: each site's agent accepts each one's SVID.
func allAccept(sites ...*site) func() error {
	var checked []*trust.Identity
	var at time.Time
	return func() (err error) {
		var now []*trust.Identity
		for _, s := range sites {
			id, _ := s.agent.Current()
			now = append(now, id)
		}
		if slices.Equal(now, checked) && time.Since(at) < 15*time.Second { // signatures are slow
			return nil
		}
		defer func() {
			if err == nil {
				checked, at = now, time.Now()
			}
		}()
		for _, client := range sites {
			id, _ := client.agent.Current()
			for _, server := range sites {
				if id == nil {
					return fmt.Errorf("the agent of %s has no SVID", client.name)
				} else if err := server.accepts(id.Chain); err != nil {
					return fmt.Errorf("%s rejects %s: %w", server.name, client.name, err)
				}
			}
		}
		return nil
	}
}

// always fails the test if a condition does not hold at some time before the returned function is called.
func (s *site) always(holds func() error) (stop func()) {
	return s.background(func(ctx context.Context) error {
		for ; ctx.Err() == nil; time.Sleep(time.Second / 2) {
			if err := holds(); err != nil {
				return fmt.Errorf("after %s: %w", time.Since(s.began), err)
			}
		}
		return nil
	})
}

// distrust returns a condition: no site's state or agent has a root.
func distrust(root string, sites ...*site) func() error {
	return func() error {
		for _, s := range sites {
			id, _ := s.agent.Current()
			if s.state().Get(document.KindRoot, root) != nil || id == nil ||
				slices.ContainsFunc(id.Bundle.All(), func(c *x509.Certificate) bool { return pki.ID(c) == root }) {
				return fmt.Errorf("%s still trusts root %s; rotation %+v; gates %q", s.name, root, s.state().Rotation,
					s.waiting())
			}
		}
		return nil
	}
}

// settled returns a condition: no site rotates, and all have only the first one's root and accept each other.
func settled(sites ...*site) func() error {
	return func() error {
		root := sites[0].activeRoot()
		for _, s := range sites {
			if err := s.inPhase("")(); err != nil {
				return err
			}
			id, _ := s.agent.Current()
			if id == nil || len(id.Bundle.All()) != 1 || pki.ID(id.Bundle.All()[0]) != root || s.activeRoot() != root {
				return fmt.Errorf("%s does not have only root %s; findings %q", s.name, root, s.findings())
			}
		}
		return allAccept(sites...)()
	}
}

// issueTo issues a certificate to a pod that never calls again.
func (s *site) issueTo(account string) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 15*time.Second)
	defer cancel()
	c := s.clientConfig()
	c.ID, c.Token = must(trust.ParseID("spiffe://cluster.local/ns/foo/sa/"+account)), s.token("foo", account)
	chain, _, err := client.New(c).Issue(ctx, must(ca.GenerateKey(ca.P256)))
	return chain, err
}

// asAdmin returns the context of an admin's call.
func (s *site) asAdmin() context.Context {
	return access.WithCaller(s.t.Context(), access.Caller{Name: "test", Role: access.Admin})
}

// revoke revokes what a predicate selects, and waits as the command does.
func (s *site) revoke(p *chanceryv1.Predicate) *chanceryv1.RevokeResponse {
	s.t.Helper()
	resp, err := s.servers[0].distributor.Revoke(s.asAdmin(),
		&chanceryv1.RevokeRequest{Predicate: p, Wait: durationpb.New(10 * time.Second)})
	s.check(err)
	return resp
}

// enforceCRLs revokes a certificate, so that every proxy needs the CRL of each issuer from then on.
func enforceCRLs(sites ...*site) {
	parent := sites[0]
	parent.revoke(&chanceryv1.Predicate{Serial: "0badc0de"})
	for _, s := range sites {
		s.within(10*time.Second, func() error {
			if id, _ := s.agent.Current(); id.Bundle.CRLs() == nil {
				return fmt.Errorf("the agent of %s has no CRLs", s.name)
			}
			return nil
		})
	}
	parent.within(10*time.Second, allAccept(sites...))
}
