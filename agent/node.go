package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sync/client"
)

const (
	// unknownPodWait is how long a caller waits for the server to list its pod.
	unknownPodWait = 3 * time.Second

	reasonUnknownPod = "pod_not_on_node"
	reasonNoPodList  = "pod_list_unavailable"
	reasonNotIssued  = "svid_not_issued"
)

// node serves every pod of a node over one Sync stream.
type node struct {
	*pool
	conns     *socket.Pods // the socket's connections, by pod
	policies  *nodePolicies
	latency   prometheus.Histogram
	reconnect chan struct{}   // a value closes the Sync stream, so that another server is tried
	pods      map[string]*pod // by UID; guarded by mu
	listed    bool            // a synced server has listed the pods since the start; guarded by mu
	following bool            // the stream that sent the list is still open; guarded by mu

	named map[[2]string]*pod // pods by namespace and name; nil until a broker asks after a change; guarded by mu

	ownUID atomic.Pointer[string] // of the agent's pod, once it is known
}

var (
	_ client.NodeHandler = (*node)(nil)
	_ client.Renamer     = (*node)(nil)
)

func newNode(s *Settings, c IdentityConfig, reg prometheus.Registerer) (_ *node, err error) {
	n := &node{
		conns: &socket.Pods{Of: s.podUID}, reconnect: make(chan struct{}), pods: map[string]*pod{},
		latency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "chancery_agent_pod_ready_seconds",
			Help: "Seconds from learning of a pod to receiving its first SVID (node mode).",
		}),
	}
	n.conns.InOwnPod = func(p socket.Peer) bool {
		return (p.PodUID != "" && p.PodUID == n.ownPodUID()) || IsSibling(p)
	}
	n.policies, err = newNodePolicies(n, s.rulesConfig(c, reg))
	if err != nil {
		return nil, err
	}
	c.Client.Policies = n.policies
	n.pool, err = newPool(s, c, n, errors.New("no server has listed the pods of this node yet"))
	if err != nil {
		return nil, err
	}
	n.declareLimits(reg)
	reg.MustRegister(n.latency, n.podsWithoutSVID(), prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_agent_pods", Help: "Pods that the agent serves on this node (node mode).",
	}, func() float64 { return float64(len(n.all())) }))
	return n, nil
}

func (n *node) run(ctx context.Context) error {
	defer n.wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	n.restore(func(e cacheEntry) {
		if e.Pod != nil {
			n.addPod(ctx, e)
		}
	})
	return runAll(ctx, n.sync, n.cache.run, n.releaseTerminated, n.serveCapture)
}

// all returns the pods, sorted by UID.
func (n *node) all() []*pod {
	n.mu.Lock()
	pods := slices.Collect(maps.Values(n.pods))
	n.mu.Unlock()
	slices.SortFunc(pods, func(a, b *pod) int { return strings.Compare(a.uid, b.uid) })
	return pods
}

func (n *node) members() (all []*poolMember) {
	for _, p := range n.all() {
		all = append(all, p.poolMember)
		all = append(all, p.registered.members()...)
	}
	return all
}

func (n *node) cacheEntries() (entries []cacheEntry, changed <-chan struct{}) {
	changed = n.changed.Next()
	for _, p := range n.all() {
		entries = append(entries, cacheEntry{Pod: p.spec.Load(), id: p.identity(), Registered: p.registered.cached()})
	}
	return entries, changed
}

func specOf(m *chanceryv1.NodePod) *podSpec {
	inMemory, _ := strconv.ParseBool(m.GetKeysInMemory()) // any other value makes rotations wait, which is safe
	return &podSpec{
		m.GetUid(), m.GetNamespace(), m.GetName(), m.GetServiceAccount(), m.GetLabels(),
		m.GetProbe(), m.GetIp(), inMemory, registrationsOf(m),
	}
}

// SetPods starts fetching SVIDs for new pods and evicts those that are gone.
func (n *node) SetPods(ctx context.Context, list *chanceryv1.NodePods) {
	defer n.changed.Notify()
	if list.GetError() != "" {
		n.setStalePods(ctx, list)
		return
	}
	n.mu.Lock()
	gone := maps.Clone(n.pods)
	for _, m := range list.GetPods() {
		spec := specOf(m)
		if p := n.pods[spec.UID]; p != nil {
			p.spec.Store(spec)
			n.setRegistrations(p, nil)
			delete(gone, spec.UID)
		} else {
			n.addPod(ctx, cacheEntry{Pod: spec})
		}
	}
	maps.DeleteFunc(n.pods, func(uid string, _ *pod) bool { return gone[uid] != nil })
	n.listErr = nil
	n.listed = true
	n.following = true
	n.named = nil
	n.mu.Unlock()
	for _, p := range gone {
		p.evict()
		n.conns.Disconnect(p.uid)
		p.logger.Info("pod is gone; evicted its identity")
	}
	n.policies.podsListed()
}

// setStalePods handles a list with an error, which has the pods that a cut-off server last saw, if any. It may be older
// than what the agent knows, so it evicts nothing, and only fills the gaps of a restarted agent's cache.
func (n *node) setStalePods(ctx context.Context, list *chanceryv1.NodePods) {
	n.mu.Lock()
	n.listErr = fmt.Errorf("the server does not list the pods of this node: %.500s", list.GetError())
	n.config.Logger.Warn("new pods get no identity", "reason", n.listErr.Error())
	for _, m := range list.GetPods() {
		if !n.listed && n.pods[m.GetUid()] == nil {
			n.addPod(ctx, cacheEntry{Pod: specOf(m)})
		}
	}
	n.mu.Unlock()
	if len(list.GetPods()) > 0 {
		n.policies.podsListed()
	}
}

func (n *node) Reconnect() <-chan struct{} { return n.reconnect }

// Disconnected records that the Sync stream has closed, so that the agent may now miss new pods.
func (n *node) Disconnected() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.following = false
}

// mayLackPods returns why a pod that the agent does not know may be on its node nevertheless. mu is held.
func (n *node) mayLackPods() error {
	if n.listErr == nil && !n.following {
		return errors.New("no server has listed the pods of this node since the last connection ended")
	}
	return n.listErr
}

// podOf returns the pod of a caller. The error is an *sds.Refused, unless ctx was canceled.
func (n *node) podOf(ctx context.Context, peer socket.Peer) (*pod, error) {
	if peer.PodError != nil {
		return nil, peer.PodError
	}
	p, listErr := n.awaitPod(ctx, func() *pod { return n.pods[peer.PodUID] })
	switch {
	case p != nil:
		return p, nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case listErr != nil:
		notify.Wake(n.reconnect) // another server may have the list
		return nil, &sds.Refused{Reason: reasonNoPodList, Err: listErr, Temporary: true}
	}
	unknown := fmt.Errorf("the server lists no pod with UID %s", peer.PodUID)
	return nil, &sds.Refused{Reason: reasonUnknownPod, Err: unknown}
}

// awaitPod waits briefly for find, which is called with mu held, to return a pod. If it does not, the error is why the
// pod may be on the node nevertheless, or nil.
func (n *node) awaitPod(ctx context.Context, find func() *pod) (_ *pod, listErr error) {
	ctx, cancel := context.WithTimeout(ctx, unknownPodWait)
	defer cancel()
	for {
		changed := n.changed.Next()
		n.mu.Lock()
		p := find()
		listErr = n.mayLackPods()
		n.mu.Unlock()
		if p != nil || !clock.Await(ctx, changed) {
			return p, listErr
		}
	}
}

func (n *node) configure(c *sds.Config) {
	c.Pods = n.conns
	c.Also = n.policies.services
}

// attest returns the source of the views of a caller's pod.
func (n *node) attest(ctx context.Context, peer socket.Peer) (sds.Source, error) {
	p, err := n.podOf(ctx, peer)
	if err != nil {
		return nil, err
	}
	// Most callers wait for the first SVID. A CSI volume is refused with the reason instead: its pod has not started
	// and has no log, so the reason must reach the pod's Events.
	if why, _ := p.lastError.Load().(string); peer.Volume && why != "" && p.identity() == nil {
		return nil, &sds.Refused{Reason: reasonNotIssued, Err: errors.New(why), Temporary: true}
	}
	return p.source, nil
}

func (n *node) ready() error { return n.readyFor(kindPod) }

func (n *node) pages() map[string]func() string {
	pages := map[string]func() string{"/checkpoints": n.checkpoints}
	if addr, err := netip.ParseAddrPort(n.settings.Metrics); err == nil && addr.Addr().IsLoopback() {
		pages["/policies"] = n.policies.String // elsewhere, any pod could read the policies of the others
	}
	return pages
}
