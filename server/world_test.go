package server

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
)

const (
	day  = 24 * time.Hour
	year = 365 * day
)

func onlyInFullSuite(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
}

// inWorld runs a test on simulated time.
func inWorld(t *testing.T, test func(*testing.T, *world.World)) {
	world.Run(t, func(w *world.World) { test(w.T, w) })
}

// simulatedCA is a CA of package world, whose servers a test can look into. Its conditions are in conditions_test.go.
type simulatedCA struct {
	*world.World
	*world.CA
	servers []*Server      // the latest of each replica
	pods    []*world.Agent // the pods that the conditions check
	visitor *world.Host    // the host of one-shot clients
	sealer  *keys.Sealer

	firstRoots []string      // see recoversUnaided
	phases     *phaseHold    // see preparePhaseHolds
	parent     *simulatedCA  // see follow
	issuerTTL  time.Duration // requested from a parent; inherited by clusters created under this CA
}

// newCA adds a CA without a state. Each line of config is a key with its value.
func newCA(w *world.World, name string, replicas int, config ...string) *simulatedCA {
	m := &simulatedCA{World: w, CA: w.NewCA(name, "cluster.local", replicas), servers: make([]*Server, replicas)}
	m.visitor = w.NewHost(m.Site, name+"-visitor")
	m.configure(config...)
	serveOthers := w.Serve
	w.Serve = func(ctx context.Context, r *world.Replica, listening func()) error {
		if r.CA != m.CA {
			return serveOthers(ctx, r, listening)
		}
		return m.serve(ctx, r, listening)
	}
	return m
}

func (m *simulatedCA) serve(ctx context.Context, r *world.Replica, listening func()) error {
	settings, err := Load(r.ConfigFile(), nil)
	if err != nil {
		return err
	}
	s, err := Open(ctx, settings, r.Logger)
	if err != nil {
		return err
	}
	defer s.Close()
	if _, _, err := s.Listen(); err != nil {
		return err
	}
	m.servers[slices.Index(m.Replicas, r)] = s
	listening()
	return s.Run(ctx, nil)
}

// configure sets keys of the config, for the next start.
func (m *simulatedCA) configure(lines ...string) {
	for _, line := range lines {
		key, value, _ := strings.Cut(line, ": ")
		m.Config[key] = value
	}
}

func (m *simulatedCA) settings(i int) *Settings {
	m.T.Helper()
	s, err := Load(m.Replicas[i].WriteConfig(), nil)
	m.Check(err)
	return s
}

// on calls f on a replica's host, as is needed for whatever reads its clock, dials, or opens a store.
func (m *simulatedCA) on(i int, f func() error) (err error) {
	m.Replicas[i].Do(func() { err = f() })
	return err
}

// create runs `authority init`.
func (m *simulatedCA) create(roots ...*x509.Certificate) {
	m.T.Helper()
	m.Check(m.on(0, func() error { return InitWithRoots(m.T.Context(), m.settings(0), roots, io.Discard) }))
	m.sealer = must(keys.LoadSealer(m.SealingKey()))
}

// createFrom runs `authority init` for a source.
func (m *simulatedCA) createFrom(s *world.Source) {
	m.T.Helper()
	m.Source = s
	m.supply(s)
	if s.Root == nil || s.Plugged() {
		m.create()
	} else {
		m.create(s.Root.Cert)
	}
}

// supply writes a source's files for all replicas.
func (m *simulatedCA) supply(s *world.Source) { s.Supply(nil, m.Replicas...) }

// startReplica starts or restarts a replica.
func (m *simulatedCA) startReplica(i int) {
	m.T.Helper()
	m.Check(m.Replicas[i].Start())
}

// startReplicas starts each replica once the one before is ready, so that the first one leads.
func (m *simulatedCA) startReplicas() {
	m.T.Helper()
	for i := range m.servers {
		m.startReplica(i)
		m.Within(time.Minute, m.readyAt(i))
	}
}

func (m *simulatedCA) stopReplicas() {
	for _, r := range m.Replicas {
		r.Stop()
	}
}

// roll restarts the replicas in turn, from the last to the first, each once the others are ready.
func (m *simulatedCA) roll() {
	m.T.Helper()
	for i := range slices.Backward(m.servers) {
		m.startReplica(i)
		m.Within(time.Minute, m.readyAt(i))
	}
}

// startPod starts a pod with a service account of the namespace foo.
func (m *simulatedCA) startPod(account string) {
	pod := m.NewPod(fmt.Sprint(m.Name, "-pod-", len(m.pods)), "foo/"+account)
	pod.Start()
	m.pods = append(m.pods, pod)
}

// svids returns what the workload of each pod holds.
func (m *simulatedCA) svids() (all []*world.X509View) {
	for _, pod := range m.pods {
		all = append(all, pod.Workloads[0].X509())
	}
	return all
}

// svid returns what the first pod's workload holds, or nil.
func (m *simulatedCA) svid() *world.X509View { return m.pods[0].Workloads[0].X509() }

// callAs returns the config of a client that has a token of one of the CA's clusters. It has its caller's clock.
func (m *simulatedCA) callAs(cluster, namespace, account string) client.Config {
	return client.Config{
		Servers: []string{m.Server()}, Roots: client.RootsFile(m.RootsFile()), Resolver: m.visitor.Resolver(),
		Dial:   func(ctx context.Context, to string) (net.Conn, error) { return m.visitor.Dial(ctx, "tcp", to) },
		Domain: m.domain(), Cluster: cluster, ID: must(trust.WorkloadID(m.domain(), namespace, account)),
		Token: func(context.Context) (string, error) { return m.Token(namespace+"/"+account, account+"-0"), nil },
	}
}

func (m *simulatedCA) clientConfig() client.Config { return m.callAs(world.Cluster, "foo", "web") }

// request requests a certificate once, like a new pod that never calls again.
func (m *simulatedCA) request(c client.Config) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(m.T.Context(), 15*time.Second)
	defer cancel()
	chain, _, err := client.New(c).Issue(ctx, must(ca.GenerateKey(ca.P256)))
	return chain, err
}

func (m *simulatedCA) issueTo(account string) ([]*x509.Certificate, error) {
	return m.request(m.callAs(world.Cluster, "foo", account))
}

// issue returns a new leaf with a lifetime, or with the default one for 0.
func (m *simulatedCA) issue(ttl time.Duration) (*x509.Certificate, error) {
	c := m.clientConfig()
	c.TTL = ttl
	chain, err := m.request(c)
	if err != nil {
		return nil, fmt.Errorf("a new pod gets no certificate: %w", err)
	}
	return chain[0], nil
}

func rotationOf(kind document.AuthorityKind) planner.Request {
	return planner.Request{Kind: kind, Reason: document.ReasonRequested}
}

// rotateAt asks a replica to start a rotation.
func (m *simulatedCA) rotateAt(i int, q planner.Request) error {
	return m.on(i, func() error { return m.servers[i].rotation.Starter.Start(m.T.Context(), "test", q) })
}

// changeAt asks a replica to change the rotation.
func (m *simulatedCA) changeAt(i int, c controller.Change) error {
	return m.on(i, func() error { return m.servers[i].rotation.Commands.Change(m.T.Context(), "test", c) })
}

// domain returns the trust domain in the config.
func (m *simulatedCA) domain() trust.Domain { return must(trust.ParseDomain(m.Domain)) }

// document returns the stored document.
func (m *simulatedCA) document() *document.Document {
	data, version, err := m.Database.Direct().Load(m.T.Context())
	m.Check(err)
	return must(document.Decode(data, version, m.sealer))
}

func (m *simulatedCA) state() *document.DomainState { return m.document().Of(m.domain()) }

func (m *simulatedCA) activeRoot() string {
	return must(m.document().Active(m.domain(), document.KindRoot)).ID
}

func (m *simulatedCA) activeIssuer() string {
	return must(m.document().Active(m.domain(), document.KindIssuer)).ID
}

func (m *simulatedCA) issuerExpiry() time.Time {
	return m.servers[0].state.authority.Signing.InUse().NotAfter()
}

// phase returns the phase of the current rotation, or nothing.
func (m *simulatedCA) phase() document.Phase {
	if r := m.state().Rotation; r != nil {
		return r.Phase
	}
	return ""
}

// leaders returns the replicas that lead.
func (m *simulatedCA) leaders() (all []int) {
	for i, s := range m.servers {
		m.Replicas[i].Do(func() {
			if s.state.authority.IsLeader() {
				all = append(all, i)
			}
		})
	}
	return all
}

// waiting returns the lines of the gates that have not passed.
func (m *simulatedCA) waiting() (lines []string) {
	for _, g := range m.servers[0].rotation.Status().Gates {
		for _, line := range g.Waiting {
			if !g.Passed {
				lines = append(lines, g.Name+": "+line)
			}
		}
	}
	return lines
}

// findings returns what `status` reports about a replica, as "ID SUBJECT: PROBLEM". Prefixes select some IDs.
func (m *simulatedCA) findings(i int, prefixes ...string) (all []string) {
	m.Replicas[i].Do(func() {
		for _, f := range health.Judge(must(status.StateOf(must(m.servers[i].report.Status("test"))))) {
			selects := func(prefix string) bool { return strings.HasPrefix(f.ID, prefix) }
			if len(prefixes) == 0 || slices.ContainsFunc(prefixes, selects) {
				all = append(all, f.ID+" "+f.Subject+": "+f.Problem)
			}
		}
	})
	return all
}

func (m *simulatedCA) allFindings() (all []string) {
	for i := range m.servers {
		all = append(all, m.findings(i)...)
	}
	return all
}
