package agent

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/csr/csrtest"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// renewing is a fleet of agents, and a server that has them replace their SVIDs. It runs in simulated time: the agents
// share the server's processors, so in real time a slow machine would make their handshakes time out.
type renewing struct {
	t        *testing.T
	domain   trust.Domain
	made     [2]*catest.Signer // two authorities
	bundle   *trust.Bundle     // both
	issuer   atomic.Pointer[ca.Issuer]
	hub      *hub.Hub
	listener counted
	keepers  []*IdentityManager
}

func newRenewing(t *testing.T, n int, limits admission.Config) *renewing {
	u := &renewing{t: t, domain: must(trust.ParseDomain("cluster.local")), hub: hub.New(hub.Config{})}
	for i := range u.made {
		u.made[i] = catest.NewSigner(t, u.domain)
	}
	u.made[1].Log = u.made[0].Log // one log has all issuances
	u.bundle = must(trust.NewBundle(u.domain, 1, []*x509.Certificate{u.made[0].Root, u.made[1].Root}))
	u.sign(0)
	key := pkitest.NewKey()
	jwks := filepath.Join(t.TempDir(), "jwks.json")
	if err := os.WriteFile(jwks, must(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{KeyID: "k", Key: key.Public(), Use: "sig"}}})), 0o600); err != nil {
		t.Fatal(err)
	}
	own := catest.Identity(t, u.issuer.Load(), ca.ServerProfile(), ca.Request{ID: trust.SystemID(u.domain, "server")})
	server := csr.NewServer(must(csr.NewService(csr.Config{
		Authority:   &csrtest.Authority{Domain: u.domain, Issuer: func() (*ca.Issuer, error) { return u.issuer.Load(), nil }},
		Distributor: new(csrtest.Distributor), Profile: must(ca.NewProfile("workload", ca.ProfileConfig{})),
		Clusters: map[string]csr.ClusterConfig{"Kubernetes": {Cluster: must(podauth.New(podauth.Config{
			Name: "Kubernetes", Issuer: "https://k8s.test", Audiences: []string{"chancery"}, JWKSFile: jwks,
		}))}},
		Log: u.made[0].Log, Sampler: &ca.Sampler{}, Logger: slog.New(slog.DiscardHandler), Metrics: csr.NewMetrics(prometheus.NewRegistry()), Agents: u.hub,
		Admission: limits,
	})), func() *trust.Identity { return own })
	network := bufconn.Listen(32 << 10)
	u.listener = counted{network, new(atomic.Int64)}
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: "k"}}, nil))
	ctx, cancel := context.WithCancel(context.Background())
	var g errgroup.Group
	g.Go(func() error { return server.Run(ctx, u.listener) })
	for i := range n {
		jwt := token(signer, i%10, i)
		k := NewIdentityManager(IdentityConfig{Logger: slog.New(slog.DiscardHandler), Client: client.Config{
			Servers: []string{"127.0.0.1:8443"}, Domain: u.domain, ID: must(trust.WorkloadID(u.domain, "foo", fmt.Sprint("web-", i))),
			Roots: func() ([]*x509.Certificate, error) { return u.bundle.Roots(), nil },
			Token: func(context.Context) (string, error) { return jwt, nil },
			Dial:  func(ctx context.Context, _ string) (net.Conn, error) { return network.DialContext(ctx) },
		}})
		u.keepers = append(u.keepers, k)
		g.Go(func() error { return k.Run(ctx) })
	}
	t.Cleanup(func() {
		cancel()
		if err := g.Wait(); err != nil {
			t.Error(err)
		}
	})
	return u
}

// sign makes the given authority the signer.
func (u *renewing) sign(by int) { u.issuer.Store(u.made[by].NewIssuer(1, u.bundle.Roots()...)) }

// publish sends an update, and waits until all agents have it.
func (u *renewing) publish(r *chanceryv1.Reissue) {
	u.t.Helper()
	m := &chanceryv1.SyncUpdate{Bundle: &chanceryv1.Bundle{TrustDomain: u.domain.String(), Generation: u.bundle.Generation()}, Reissue: r}
	for _, root := range u.bundle.Roots() {
		m.Bundle.Roots = append(m.Bundle.Roots, root.Raw)
	}
	if err := u.hub.Publish(m); err != nil {
		u.t.Fatal(err)
	}
	u.await("each agent has the update", func() bool {
		connected, acknowledged := u.hub.Counts()
		return connected == len(u.keepers) && acknowledged == connected
	})
}

func (u *renewing) await(what string, holds func() bool) {
	u.t.Helper()
	for end := time.Now().Add(time.Minute); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			u.t.Fatalf("waited in vain: %s", what)
		}
	}
}

// allBy reports whether each agent has an SVID by one of the authorities.
func (u *renewing) allBy(by int) bool {
	return !slices.ContainsFunc(u.keepers, func(k *IdentityManager) bool {
		id, _ := k.Current()
		return id == nil || !bytes.Equal(id.Leaf().AuthorityKeyId, u.made[by].Issuer.SubjectKeyId)
	})
}

// issued counts the certificates of each agent, from the audit log.
func (u *renewing) issued() map[string]int {
	out := map[string]int{}
	for line := range strings.Lines(string(must(os.ReadFile(u.made[0].AuditFile)))) {
		var r audit.Record
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			u.t.Fatal(err)
		}
		if r.Event == audit.Intent && r.Requester.ServiceAccount != "" {
			out[r.Requester.ServiceAccount]++
		}
	}
	return out
}

// When a server requests a reissue, each agent replaces its SVID exactly once, however often it is asked. The renewals
// are spread over the given window and open no new connections.
func TestD19EachSVIDIsReissuedOnceOverTheStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, within = 200, 2 * time.Second
		u := newRenewing(t, n, admission.Config{})
		u.publish(nil)
		u.await("each agent has an SVID", func() bool { return u.allBy(0) })
		connections := u.listener.n.Load()

		u.sign(1)
		r := &chanceryv1.Reissue{Issuers: [][]byte{u.made[0].Issuer.SubjectKeyId}, Within: durationpb.New(within)}
		begun := time.Now()
		u.publish(r)
		u.publish(r)
		u.await("each agent has an SVID of the other authority", func() bool { return u.allBy(1) })
		u.publish(r)
		if now := u.listener.n.Load(); now != connections {
			t.Errorf("%d connections were opened for %d SVIDs", now-connections, n)
		}
		all := u.issued()
		for account, times := range all {
			if times != 2 {
				t.Errorf("%s was given %d SVIDs, want 2", account, times)
			}
		}
		if len(all) != n {
			t.Errorf("%d agents were given SVIDs, want %d", len(all), n)
		}
		var after []time.Duration
		for _, k := range u.keepers {
			id, _ := k.Current()
			after = append(after, id.ReceivedAt.Sub(begun))
		}
		slices.Sort(after)
		if last := after[n-1]; last > within {
			t.Errorf("the last SVID was replaced after %s, want at most %s", last, within)
		}
		if late := after[n-1-n/10]; late < within/2 { // of 200 moments drawn from the whole time, less than a tenth fell into the second half
			t.Errorf("all but a tenth had another SVID after %s of %s: they came all at once", late, within)
		}
	})
}

// An agent that paused for its usual minute after a refusal would exceed the time that await allows.
func TestReissueFinishesWhenTheRateIsFarAboveTheAdmissionLimits(t *testing.T) {
	for name, limits := range map[string]admission.Config{
		"queue": {MaxInFlight: 1, MaxQueue: 1, MaxWait: 100 * time.Millisecond},
		"rate":  {Global: admission.Rate{PerSecond: 20, Burst: 8}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const n = 8
				u := newRenewing(t, n, limits)
				u.hub.Reissuer.SetRate(1e9)
				u.publish(nil)
				u.await("each agent has an SVID", func() bool { return u.allBy(0) })
				u.sign(1)
				u.publish(&chanceryv1.Reissue{Issuers: [][]byte{u.made[0].Issuer.SubjectKeyId}})
				u.await("each agent has an SVID of the other authority", func() bool { return u.allBy(1) })
			})
		})
	}
}
