package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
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
	conns     *socket.Pods  // the socket's connections, by pod
	reconnect chan struct{} // a value closes the Sync stream, so that another server is tried
	pods      podTable      // guarded by the pool's mu

	// open sets these.
	*pool
	ownPod     ownPod
	starter    podStarter
	extensions extensionParts
}

func newNode(s *Settings) *node {
	n := &node{conns: &socket.Pods{Of: s.PodUID}, reconnect: make(chan struct{})}
	n.conns.InOwnPod = n.ownPod.contains
	return n
}

func (n *node) offer(h *Host) { h.Node = n }

func (n *node) open(c modeConfig) (err error) {
	n.pool, err = newPool(c, n, errors.New("no server has listed the pods of this node yet"))
	if err != nil {
		return err
	}
	latency := newPodLatency()
	n.ownPod.token = c.identities.Client.Token
	n.starter = podStarter{pool: n.pool, domain: c.settings.domain, files: c.settings.Files, latency: latency}
	n.extensions = c.extensions
	c.metrics.MustRegister(latency)
	registerNodeMetrics(c.metrics, n.all, n.members)
	return nil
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
	releaser := podReleaser{
		table: n.config.Table, attestor: NewAttestor(n.settings.Node.CgroupRoot), deleted: n.deleted,
		logger: n.config.Logger,
	}
	return runAll(ctx, n.sync, n.cache.run, releaser.run)
}

// addPod starts serving e.Pod, unless it is invalid. n.mu is held.
func (n *node) addPod(ctx context.Context, e cacheEntry) {
	if p := n.starter.start(ctx, e); p != nil {
		n.pods.add(p)
	}
}

// pod returns the pod with a UID, or nil.
func (n *node) pod(uid string) *pod {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.pods.byUID[uid]
}

// deleted keeps the UIDs of the pods that are known to be deleted. Without a current list, none is.
func (n *node) deleted(uids []string) []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.DeleteFunc(uids, func(uid string) bool { return n.listErr != nil || n.pods.byUID[uid] != nil })
}

// all returns the pods, sorted by UID.
func (n *node) all() []*pod {
	n.mu.Lock()
	pods := slices.Collect(maps.Values(n.pods.byUID))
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

// podOf returns the pod of a caller. The error is an *sds.Refused, unless ctx was canceled.
func (n *node) podOf(ctx context.Context, peer socket.Peer) (*pod, error) {
	if peer.PodError != nil {
		return nil, peer.PodError
	}
	p, listErr := n.awaitPod(ctx, func() *pod { return n.pods.byUID[peer.PodUID] })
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
		listErr = cmp.Or(n.listErr, n.pods.mayBeIncomplete())
		n.mu.Unlock()
		if p != nil || !clock.Await(ctx, changed) {
			return p, listErr
		}
	}
}

func (n *node) configure(c *sds.Config) { c.Pods = n.conns }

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
	if peer.Volume {
		return p.volumeSource, nil
	}
	return p.source, nil
}

func (n *node) ready() error { return n.readyFor(kindPod) }

func (n *node) pages() map[string]func() string {
	return map[string]func() string{"/checkpoints": n.checkpoints}
}

func (n *node) revocationOf(_ context.Context, peer socket.Peer) func() bool {
	p := n.pod(peer.PodUID)
	return func() bool { return p == nil || p.revoked() }
}

func (n *node) workloads() (all []workload) {
	for _, p := range n.all() {
		all = p.appendWorkloads(all)
	}
	return all
}

func (n *node) describe(podUID string, out *adminv1.AgentReport) {
	out.ListError = n.listError()
	if p := n.pod(podUID); p != nil {
		out.Identities = append(out.Identities, p.describe(""))
		out.Registered = p.registered.describe()
	}
}

// PodOf implements Node.
func (n *node) PodOf(ctx context.Context, peer socket.Peer) (Pod, error) {
	p, err := n.podOf(ctx, peer)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// Pods implements Node.
func (n *node) Pods() []Pod { return collect.Map(n.all(), func(p *pod) Pod { return p }) }

// Connections implements Node.
func (n *node) Connections() *socket.Pods { return n.conns }
