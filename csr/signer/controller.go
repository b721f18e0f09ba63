package signer

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube"
)

// This file is the controller for Kubernetes certificate requests. It watches the PodCertificateRequests and
// CertificateSigningRequests of the configured signer names, passes them to the Signer, and writes each result in one
// status update.
//
// A request that may succeed later is left untouched and retried indefinitely with backoff, because a Failed condition
// makes the kubelet give up on the pod. If a status update fails, it is repeated with the same certificate. A second
// one is signed only if the first has become too old to write, or the replica stops signing in between. The first is
// then in the log and was never delivered, but rotations wait until it expires.
//
// Only the leader signs. Nodes are queued fairly, and only a few requests are processed at a time.

// callTimeout bounds each status update.
const callTimeout = 10 * time.Second

// leaderPoll is how often the controller asks whether this replica is the leader.
const leaderPoll = time.Second

// ControllerConfig configures a Controller.
type ControllerConfig struct {
	Cluster *kube.API
	// PodSigner and NamedSigner are the signer names for PodCertificateRequests and CertificateSigningRequests. An
	// empty name disables that kind.
	PodSigner, NamedSigner string
}

// Controller signs the certificate requests of one cluster.
type Controller struct {
	env     Env
	http    *http.Client            // nil if the kinds have their own
	queues  map[string]*signerQueue // by signer name
	metrics *metrics
}

// NewControllerOf returns a controller for kinds of requests, by signer name. Of env it uses the Logger, the Metrics
// and the Authority's IsLeader.
func NewControllerOf(env Env, kinds map[string]Kind) *Controller {
	c := &Controller{env: env, queues: map[string]*signerQueue{}, metrics: newMetrics(env.Metrics)}
	for name, k := range kinds {
		c.queues[name] = c.newQueue(k)
	}
	return c
}

// NewController returns a controller for Kubernetes' own requests. It does not contact the API server.
func NewController(c ControllerConfig, signer *Signer) *Controller {
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(certificatesv1.SchemeGroupVersion, &certificatesv1.PodCertificateRequest{},
		&certificatesv1.PodCertificateRequestList{},
		&certificatesv1.CertificateSigningRequest{}, &certificatesv1.CertificateSigningRequestList{})
	metav1.AddToGroupVersion(scheme, certificatesv1.SchemeGroupVersion)
	client := c.Cluster.Group(scheme, certificatesv1.SchemeGroupVersion)
	env := signer.config.Env
	kinds := map[string]Kind{}
	if c.PodSigner != "" {
		kinds[c.PodSigner] = builtInKind{podRequests{signer}, c.PodSigner, client, scheme, env.Logger}
	}
	if c.NamedSigner != "" {
		kinds[c.NamedSigner] = builtInKind{signingRequests{signer}, c.NamedSigner, client, scheme, env.Logger}
	}
	ctl := NewControllerOf(env, kinds)
	_, ctl.http = c.Cluster.Client()
	return ctl
}

// Run signs while this replica is the leader, until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	if c.http != nil {
		defer c.http.CloseIdleConnections()
	}
	return task.Loop{Every: leaderPoll}.Run(ctx, task.Do(func() {
		if !c.env.Authority.IsLeader() {
			return
		}
		c.env.Logger.Info("this replica is signing Kubernetes certificate requests")
		c.runAsLeader(ctx)
		if ctx.Err() == nil {
			c.env.Logger.Info("this replica stopped signing Kubernetes certificate requests: it is no longer the leader")
		}
	}))
}

// runAsLeader runs the queues until this replica loses the lease.
func (c *Controller) runAsLeader(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for _, q := range c.queues {
		running.Go(func() { q.run(ctx) })
	}
	for c.env.Authority.IsLeader() {
		if !clock.Sleep(ctx, leaderPoll) {
			return
		}
	}
}

// Failures returns the errors that block signing, by signer name. It is nil if this replica is not the leader.
func (c *Controller) Failures() map[string]error {
	if !c.env.Authority.IsLeader() {
		return nil
	}
	out := map[string]error{}
	for name, q := range c.queues {
		if err := q.err(); err != nil {
			out[name] = err
		}
	}
	return out
}

// Problems is the health check of signing.
func (c *Controller) Problems() []health.Finding {
	all := c.Failures()
	var out []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		out = append(out, fmt.Sprintf("signer %s: %v", name, all[name]))
	}
	return health.Warn("signing.failing", "signer", "cannot sign Kubernetes requests", out...)
}
