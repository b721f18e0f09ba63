package signer

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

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
	client  rest.Interface
	http    *http.Client
	queues  []*signerQueue
	metrics *metrics
}

// NewController returns a controller. It does not contact the API server.
func NewController(c ControllerConfig, signer *Signer) *Controller {
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(certificatesv1.SchemeGroupVersion, &certificatesv1.PodCertificateRequest{},
		&certificatesv1.PodCertificateRequestList{},
		&certificatesv1.CertificateSigningRequest{}, &certificatesv1.CertificateSigningRequestList{})
	metav1.AddToGroupVersion(scheme, certificatesv1.SchemeGroupVersion)
	client := c.Cluster.Group(scheme, certificatesv1.SchemeGroupVersion)
	_, transport := c.Cluster.Client()
	env := signer.config.Env
	ctl := &Controller{env: env, client: client, http: transport, metrics: newMetrics(env.Metrics)}
	if c.PodSigner != "" {
		ctl.queues = append(ctl.queues, ctl.newQueue(scheme, podRequests{signer}, c.PodSigner))
	}
	if c.NamedSigner != "" {
		ctl.queues = append(ctl.queues, ctl.newQueue(scheme, signingRequests{signer}, c.NamedSigner))
	}
	return ctl
}

// Run signs while this replica is the leader, until ctx is canceled.
func (c *Controller) Run(ctx context.Context) error {
	defer c.http.CloseIdleConnections()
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
	for _, q := range c.queues {
		if err := q.err(); err != nil {
			out[q.signer] = err
		}
	}
	return out
}

// hint adds the missing permissions to an error.
func hint(err error, resource, signer string) error {
	switch {
	case apierrors.IsForbidden(err),
		apierrors.IsInvalid(err) && strings.Contains(err.Error(), `not permitted to "sign"`):
		return fmt.Errorf(
			"%w; the server's service account needs permission to list and watch %s, to update %s/status, and the "+
				"verb sign on signers %s, all in certificates.k8s.io, as in deploy/kubernetes/signing/rbac.yaml",
			err, resource, resource, signer)
	case apierrors.IsNotFound(err):
		return fmt.Errorf("%w; the API server must serve certificates.k8s.io/v1 %s (Kubernetes 1.37)", err, resource)
	}
	return err
}
