package agent

import (
	"context"
	"crypto"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/trust"
)

// podSpec is a pod as the server described it. It is immutable.
type podSpec struct {
	UID            string            `json:"uid"`
	Namespace      string            `json:"namespace"`
	Name           string            `json:"name"`
	ServiceAccount string            `json:"serviceAccount"`
	Labels         map[string]string `json:"labels,omitempty"`
}

func (s *podSpec) workload() policy.Workload {
	return policy.Workload{
		Namespace: s.Namespace, Name: s.Name, ServiceAccount: s.ServiceAccount, Labels: s.Labels,
		Gateway: policy.GatewayOf(s.Labels),
	}
}

// pod is the identity of one pod. Pods of the same service account have separate keys.
type pod struct {
	*Keeper
	uid, name string
	spec      atomic.Pointer[podSpec]
	source    sds.Source
	ctx       context.Context // canceled on eviction and on shutdown
	evict     func()
}

func (p *pod) identity() *trust.Identity {
	id, _ := p.Current()
	return id
}

// addPod starts keeping an SVID for e.Pod, beginning with the cached one if e has one. n.mu is held.
func (n *node) addPod(ctx context.Context, e cacheEntry) {
	spec := e.Pod
	p := &pod{Keeper: unconnectedKeeper(n.config), uid: spec.UID, name: spec.Namespace + "/" + spec.Name}
	p.spec.Store(spec)
	p.logger = p.logger.With("pod", p.name)
	id, err := trust.WorkloadID(n.settings.domain, spec.Namespace, spec.ServiceAccount)
	if err != nil {
		p.logger.Error("pod has no valid SPIFFE ID", "reason", err.Error())
		return
	}
	seen, first := time.Now(), len(e.Chain) == 0
	p.Keeper.Keeper = rotate.NewKeeper(rotate.KeeperConfig{
		ID: id, Logger: p.logger,
		Issue: func(ctx context.Context, key crypto.Signer) (rotate.Issued, error) {
			r := client.PodRequest{ID: id, UID: p.uid, Key: key}
			if old := p.identity(); old != nil {
				r.Replaces = old.NotAfter()
			}
			chain, bundle, err := n.client.IssuePod(ctx, r)
			return rotate.Issued{Chain: chain, Bundle: bundle}, err
		},
		Observe: func(err error) {
			if n.config.Observe(err); err != nil {
				return
			}
			if first {
				first = false
				n.latency.Observe(time.Since(seen).Seconds())
			}
			n.changed.Notify()
		},
	})
	if n.bundle != nil {
		p.Adopt(n.bundle) // cannot fail: the bundle is verified and there is no SVID yet
		e.restore(p.Keeper, n.bundle)
	}

	// Shutdown is not eviction: it must not tell workloads that their identity was withdrawn.
	evicted := make(chan struct{})
	ctx, cancel := context.WithCancel(ctx)
	p.ctx, p.evict = ctx, func() { cancel(); close(evicted) }
	v := newViews(p.Keeper, n.settings.naming)
	v.evicted, v.view.Pod = evicted, &sds.Pod{Name: p.name}
	for _, dir := range n.settings.Files {
		v.view.Pod.Dirs = append(v.view.Pod.Dirs, filepath.Join(dir, spec.Namespace, spec.ServiceAccount))
	}
	p.source = v.current
	n.pods[p.uid] = p
	n.workers.Go(func() { p.Keeper.Keeper.Run(ctx) })
}
