package ads_test

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"log/slog"
	"math/big"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/ecds"
	"github.com/chancery-project/chancery/mesh/handshakes"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const ioTimeout = 60 * time.Second

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func id(account string) string { return "spiffe://td/ns/shop/sa/" + account }

// issue returns a certificate for a service account, which also has the DNS name ACCOUNT.example.
func issue(ca *pkitest.CA, account string) *trust.Identity {
	key := pkitest.NewKey()
	der := pkitest.Must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: big.NewInt(2), NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour),
		URIs: []*url.URL{pkitest.Must(url.Parse(id(account)))}, DNSNames: []string{account + ".example"},
		KeyUsage: x509.KeyUsageDigitalSignature,
	}, ca.Cert, key.Public(), ca.Key))
	return &trust.Identity{
		ID: pkitest.Must(trust.ParseID(id(account))), Key: key,
		Chain:  []*x509.Certificate{pkitest.Must(x509.ParseCertificate(der))},
		Bundle: pkitest.Must(trust.NewBundle(pkitest.Must(trust.ParseDomain("td")), 1, []*x509.Certificate{ca.Cert})),
	}
}

// agent serves SDS, ECDS and ADS to one workload.
type agent struct {
	guard func(context.Context) error
	*ads.Server
	t            *testing.T
	account, dir string
	identity     *trust.Identity
	policies     *ecds.Workload
	enforced     uint64 // the number of the latest policies
	handshakes   handshakes.Log
	closures     closures.Tracker
	metrics      *prometheus.Registry
	stop         func()
	keepUnused   time.Duration // for the next start
	topics       ads.Topics    // likewise
}

func newAgent(t *testing.T, ca *pkitest.CA, account string, table *mesh.Table) *agent {
	dir, err := os.MkdirTemp("", "ads") // short enough for a socket, and open to Envoy's user
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	must(t, os.Chmod(dir, 0o755))
	a := &agent{t: t, account: account, dir: dir, identity: issue(ca, account), policies: ecds.NewWorkload(nil)}
	a.enforce(policy.PeerModes{Mode: policy.Permissive})
	a.start(table)
	t.Cleanup(func() { a.stop() })
	return a
}

func (a *agent) socket() string { return filepath.Join(a.dir, "agent.sock") }

func (a *agent) start(table *mesh.Table) {
	a.metrics = prometheus.NewRegistry()
	logger := slog.New(slog.NewTextHandler(a.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	filters := pkitest.Must(ecds.New(ecds.Config{
		Attest:    func(context.Context, socket.Peer) (*ecds.Workload, error) { return a.policies, nil },
		Handshake: func(_ socket.Peer, h handshakes.Handshake) { a.handshakes.Record("", h) },
		Closures:  &a.closures,
	}))
	trusted := &ads.Trust{Local: []string{"td"}}
	trusted.OwnRoot = "root"
	a.Server = ads.New(ads.Config{
		Cluster: "east", KeepUnused: a.keepUnused, Topics: a.topics, Beside: []ads.Service{filters},
		Table: func() *mesh.Table { return table }, Logger: logger, Metrics: a.metrics, GuardWaypoint: a.guard,
		Closures: &a.closures,
		Attest: func(context.Context) (*ads.Workload, error) {
			return &ads.Workload{
				Name: a.account, Policies: a.policies.Watch, Close: ecds.Closer(a.policies),
				Client: func() (mesh.Client, <-chan struct{}) {
					return mesh.Client{Namespace: "shop", ServiceAccount: a.account}, nil
				},
				Trust: func() (*ads.Trust, <-chan struct{}) { return trusted, nil },
			}, nil
		},
	})
	view := &sds.View{Identities: []*trust.Identity{a.identity}, Bundles: []*trust.Bundle{a.identity.Bundle}}
	server := pkitest.Must(sds.NewServer(sds.Config{
		Also: []sds.Service{a.Server},
		Attest: func(context.Context, socket.Peer) (sds.Source, error) {
			return func() (*sds.View, <-chan struct{}) { return view, nil }, nil
		},
	}))
	l := pkitest.Must(socket.Listen(a.socket()))
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { server.Run(ctx, l) })
	wg.Go(func() { a.Run(ctx) })
	a.stop = func() { cancel(); wg.Wait() }
}

func (a *agent) enforce(modes policy.PeerModes, edits ...func(*policy.Set)) {
	set := &policy.Set{
		Workload: policy.Workload{Namespace: "shop", ServiceAccount: a.account}, Peer: modes,
		Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase},
	}
	for _, edit := range edits {
		edit(set)
	}
	number, err := a.policies.Enforce(set)
	must(a.t, err)
	a.enforced = number
}

func (a *agent) metric(name string) (sum float64) {
	for _, family := range pkitest.Must(a.metrics.Gather()) {
		for _, m := range family.GetMetric() {
			if family.GetName() == "chancery_agent_ads_"+name {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

// service returns the destination shop/NAME at 10.96.0.N, which the account web may serve.
func service(name string, n int, ports ...mesh.Port) *mesh.Destination {
	return &mesh.Destination{
		Name: "shop/" + name, Hosts: []string{name + ".example"}, Identities: []string{id("web")}, Ports: ports,
		Addresses: map[string][]netip.Addr{"east": {netip.MustParseAddr(fmt.Sprint("10.96.0.", n))}},
	}
}

func port(number uint16, protocol mesh.Protocol, endpoints ...mesh.Endpoint) mesh.Port {
	return mesh.Port{Number: number, Protocol: protocol, Endpoints: endpoints}
}

func put(table *mesh.Table, all ...*mesh.Destination) {
	m := map[string]*mesh.Resource{}
	for _, d := range all {
		m[d.Name] = &mesh.Resource{Destination: d}
	}
	table.Apply(m, nil)
}

func setPassthrough(table *mesh.Table, on bool) {
	table.Apply(map[string]*mesh.Resource{mesh.SettingsKey: {Settings: &mesh.Settings{Passthrough: on}}}, nil)
}
