package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/synchandler"
	"github.com/chancery-project/chancery/trust"
)

// replica is a server whose cluster can be cut off.
type replica struct {
	csr.Cluster
	addr      string
	stop      func()
	connected context.Context
	cut       context.CancelFunc
	calls     atomic.Int32          // that got as far as authentication
	denial    atomic.Pointer[error] // of every token
}

func (r *replica) CutOff() bool { return r.connected.Err() != nil }

func (r *replica) UntilCutOff() context.Context {
	if r.CutOff() {
		return context.Background()
	}
	return r.connected
}

func (r *replica) Authenticate(ctx context.Context, token string) (csr.Caller, error) {
	r.calls.Add(1)
	if err := r.denial.Load(); err != nil {
		return csr.Caller{}, *err
	}
	return r.Cluster.Authenticate(ctx, token)
}

func (w *issuanceServer) replica() *replica {
	r := &replica{Cluster: w.base.Clusters["Kubernetes"].Cluster}
	r.connected, r.cut = context.WithCancel(context.Background())
	r.addr, r.stop = w.serve("127.0.0.1:0", func(c *csr.Config) {
		c.Clusters = map[string]csr.ClusterConfig{"Kubernetes": {Cluster: r}}
		c.Agents = hub.New(hub.Config{})
	})
	return r
}

func TestCutOffReplicasAreTheLastChoice(t *testing.T) {
	simulate(t, testCutOffReplicasAreTheLastChoice)
}

func testCutOffReplicasAreTheLastChoice(t *testing.T, w *issuanceServer) {
	a := w.replica()
	b := w.replica()
	synced := w.replica()
	a.cut()
	b.cut()
	all := []string{a.addr, b.addr, synced.addr}
	w.wantAll(w.issueWithin(time.Minute, 20, all...))
	synced.denial.Store(new(error(&csr.Denial{Code: codes.Unauthenticated, Reason: csr.ReasonPodGone})))
	for _, err := range w.issueWithin(time.Minute, 20, all...) {
		if r, ok := errors.AsType[*client.Refused](err); !ok || r.Reason != csr.ReasonPodGone {
			t.Errorf("a pod that the synced replica knows to be deleted: %v", err)
		}
	}
	if n := a.calls.Load() + b.calls.Load(); n != 0 {
		t.Errorf("cut-off replicas served %d calls although one is synced", n)
	}

	synced.stop()
	w.wantAll(w.issueWithin(time.Minute, 5, all...))
	w.wantAll(w.issueWithin(time.Minute, 5, a.addr))
}

func TestStreamLeavesACutOffReplica(t *testing.T) { simulate(t, testStreamLeavesACutOffReplica) }

func testStreamLeavesACutOffReplica(t *testing.T, w *issuanceServer) {
	replicas := []*replica{w.replica(), w.replica()}
	cfg := w.config()
	cfg.Servers = []string{replicas[0].addr, replicas[1].addr}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		done <- client.New(cfg).Sync(ctx, synchandler.Idle{})
	}()
	defer func() { cancel(); <-done }()
	streams := func(n int32) {
		t.Helper()
		process.Within(t, time.Minute, "the agent connects", func() error {
			if got := replicas[0].calls.Load() + replicas[1].calls.Load(); got < n {
				return fmt.Errorf("%d streams", got)
			}
			return nil
		})
	}
	streams(1)
	if replicas[0].calls.Load() == 0 {
		slices.Reverse(replicas)
	}
	replicas[0].cut()
	streams(2)
	if n := replicas[0].calls.Load(); n != 1 {
		t.Errorf("the cut-off replica served %d streams", n)
	}
	replicas[1].cut()
	streams(3)
}

func TestRenewalByCertificateWhileTheTokenIsUnusable(t *testing.T) {
	for _, denial := range []*csr.Denial{
		{Code: codes.Unauthenticated, Reason: csr.ReasonTokenExpired},
		{Code: codes.Unavailable, Reason: csr.ReasonNotReady},
		{Code: codes.Unauthenticated, Reason: csr.ReasonPodGone},
	} {
		t.Run(denial.Reason, func(t *testing.T) {
			w := startServer(t)
			r := w.replica()
			cfg := w.config()
			cfg.Servers = []string{r.addr}
			fresh := wantIssued(t, client.New(cfg))
			cfg.TTL = 5 * time.Minute
			expiring := wantIssued(t, client.New(cfg))
			r.denial.Store(new(error(denial)))

			for svid, want := range map[*trust.Identity]bool{
				expiring: denial.Reason != csr.ReasonPodGone, fresh: false, nil: false,
			} {
				request := client.MemberRequest{ID: web, PodUID: "uid", Key: newKey(), Current: svid}
				if _, _, err := client.New(cfg).IssueMember(t.Context(), request); (err == nil) != want {
					t.Errorf("node agent: got %v, want success: %t", err, want)
				}
			}
			cfg.Current = func() *trust.Identity { return fresh }
			wantIssued(t, client.New(cfg))
		})
	}
}
