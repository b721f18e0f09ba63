package client

import (
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/sds/svidclient"
	"github.com/chancery-project/chancery/trust"
)

// agent is a source that gets the credential from the Workload API. It stays subscribed, because a CA rotation waits
// for every process that has fetched an SVID only once. A command that watches a rotation would otherwise block it.
type agent struct {
	address string
	stop    func()
	first   chan struct{} // closed by the first update or error
	once    sync.Once

	mu     sync.Mutex // guards the rest
	latest *workloadapi.X509Context
	err    error
}

func openAgent(address string) (source, error) {
	client, err := svidclient.New(address)
	if err != nil {
		return nil, fmt.Errorf("invalid agent address %q (example: unix:///run/chancery/agent.sock): %w", address, err)
	}
	ctx, cancel := context.WithCancel(svidclient.ForSelf(context.Background()))
	a := &agent{address: address, stop: cancel, first: make(chan struct{})}
	go func() {
		defer client.Close()
		a.OnX509ContextWatchError(client.Watch(ctx, a))
	}()
	return a, nil
}

func (a *agent) String() string { return "the agent on " + a.address }

func (a *agent) close() { a.stop() }

func (a *agent) OnX509ContextUpdate(c *workloadapi.X509Context) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.latest = c
	a.once.Do(func() { close(a.first) })
}

func (a *agent) OnX509ContextWatchError(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.err = err
	a.once.Do(func() { close(a.first) })
}

// load waits for the agent's first answer. It returns the SVID that the variable EnvID names by ID or path, or else the
// first SVID.
func (a *agent) load(ctx context.Context) (*credential, error) {
	if !clock.Await(ctx, a.first) {
		return nil, fmt.Errorf("%s has no identity yet; see its log: %w", a, ctx.Err())
	}
	a.mu.Lock()
	latest := a.latest
	err := a.err
	a.mu.Unlock()
	if latest == nil {
		return nil, fmt.Errorf("cannot get an SVID from %s; check it with `chancery svid fetch`: %s", a, rpc.Cause(err))
	}
	want := os.Getenv(EnvID)
	i := slices.IndexFunc(latest.SVIDs, func(s *x509svid.SVID) bool {
		return want == "" || want == s.ID.String() || want == s.ID.Path()
	})
	if i < 0 {
		return nil, fmt.Errorf("%s has no SVID %s (from %s) for this process", a, want, EnvID)
	}
	svid := latest.SVIDs[i]
	id, err := trust.LeafID(svid.Certificates[0])
	if err != nil {
		return nil, fmt.Errorf("invalid SVID from %s: %w", a, err)
	}
	rootsOf := func(d trust.Domain) []*x509.Certificate {
		domain, _ := spiffeid.TrustDomainFromString(d.String())
		if b, ok := latest.Bundles.Get(domain); ok {
			return b.X509Authorities()
		}
		return nil
	}
	return &credential{id: id, chain: svid.Certificates, key: svid.PrivateKey, rootsOf: rootsOf}, nil
}
