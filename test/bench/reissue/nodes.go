package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	nodeServerConfig = `trustDomain: cluster.local
listen: 127.0.0.1:0
metrics: 127.0.0.1:0
addrFile: server.addr
state: {%s}
auditLog: audit.jsonl
clusters: [{name: Kubernetes, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]
`
	nodeAgentConfig = `{server: %q, serverRoots: %q, trustDomain: cluster.local, tokenFile: token, socket: s/a.sock,
  metrics: "127.0.0.1:0", node: {stateDir: state}, cache: {keyFile: cache.key}}`

	// accounts is the number of service accounts of the pods.
	accounts = 20
	// sparePods is the number of pods that take turns as new pods.
	sparePods = 20
)

// cluster is a real API server with the pods of the nodes.
type cluster struct {
	*apiserver.Server
	agents, spare []parts.Workload
}

func toolsDir() string {
	return cmp.Or(os.Getenv("CHANCERY_TOOLS"), parts.Must(filepath.Abs(".tools")))
}

// startCluster spreads c.svids pods over c.nodes nodes. The first pod of each node is its agent.
func startCluster(ctx context.Context, c config, dir string) *cluster {
	tools := toolsDir()
	k := &cluster{agents: make([]parts.Workload, c.nodes), spare: make([]parts.Workload, sparePods)}
	k.Server = parts.Must(apiserver.Launch(apiserver.Config{
		Dir: filepath.Join(dir, "api"), APIServer: tools + "/kube-apiserver", Etcd: tools + "/etcd",
	}))
	var g errgroup.Group
	g.SetLimit(8)
	withToken := func(w *parts.Workload, name, account, node string) {
		g.Go(func() error {
			p, err := k.CreatePod(ctx, apiserver.NewPod(name, account, node))
			if err == nil {
				w.ID = fmt.Sprintf("spiffe://%s/ns/%s/sa/%s", parts.TrustDomain, p.Namespace, account)
				w.Token, err = k.PodToken(ctx, p)
			}
			return err
		})
	}
	for i := range k.agents {
		withToken(&k.agents[i], fmt.Sprint("agent-", i), "agent", fmt.Sprint("node-", i))
	}
	for i := range k.spare {
		withToken(&k.spare[i], fmt.Sprint("new-", i), fmt.Sprint("app-", i%accounts), "spare")
	}
	err := g.Wait() // the accounts exist now
	for i := c.nodes; i < c.svids && err == nil; i++ {
		p := apiserver.NewPod(fmt.Sprint("pod-", i), fmt.Sprint("app-", i%accounts), fmt.Sprint("node-", i%c.nodes))
		g.Go(func() error { return k.create(ctx, p) })
	}
	if err = cmp.Or(err, g.Wait()); err != nil {
		k.Stop()
		panic(err)
	}
	return k
}

func (k *cluster) create(ctx context.Context, p *corev1.Pod) error {
	_, err := k.Client.CoreV1().Pods(p.Namespace).Create(ctx, p, metav1.CreateOptions{})
	return err
}

// nodeAgent runs one complete node agent.
func (p *player) nodeAgent(ctx context.Context, i int) error {
	dir := filepath.Join(p.dir, fmt.Sprint(i))
	file := filepath.Join(dir, "agent.yaml")
	parts.Check(os.Mkdir(dir, 0o700))
	parts.Check(os.WriteFile(filepath.Join(dir, "token"), []byte(p.share.Agents[i].Token), 0o600))
	parts.Check(os.WriteFile(file, fmt.Appendf(nil, nodeAgentConfig, p.share.Server, p.share.Roots), 0o600))
	settings, err := agent.Load(file, extensions.Agent())
	if err != nil {
		return err
	}
	n := &node{started: sync.OnceFunc(func() { <-p.places })}
	return agent.Serve(ctx, settings, slog.New(&podLog{player: p, node: n}))
}

// node is what a node agent's log has shown. player.mu guards it.
type node struct {
	started    func() // called for each SVID
	generation uint64 // of the roots that all its pods have
	reissued   bool   // an SVID was replaced, so the next generation is the one without the old root
}

func (n *node) applied(generation uint64, c *counts) {
	if n.reissued && generation > n.generation {
		c.distrust(time.Now())
	}
	n.generation = generation
}

// podLog counts the SVIDs of a pod from its log lines. The agent derives one handler for each pod.
type podLog struct {
	player *player
	node   *node
	svids  int // guarded by player.mu
}

func (l *podLog) Enabled(context.Context, slog.Level) bool { return true }
func (l *podLog) WithGroup(string) slog.Handler            { return l }

func (l *podLog) WithAttrs([]slog.Attr) slog.Handler {
	return &podLog{player: l.player, node: l.node}
}

func (l *podLog) Handle(_ context.Context, r slog.Record) error {
	switch r.Message {
	case "identity renewed":
		l.node.started()
		l.player.count(func(n *counts) {
			l.svids++
			n.add(l.svids, time.Now())
			l.node.reissued = l.node.reissued || l.svids == 2
		})
	case "applied roots and CRLs":
		r.Attrs(func(a slog.Attr) bool {
			if a.Key == "generation" {
				l.player.count(func(n *counts) { l.node.applied(a.Value.Uint64(), n) })
			}
			return true
		})
	case "identity not renewed; the old one stays in use":
		l.player.count(func(n *counts) {
			n.Failed++
			r.Attrs(func(a slog.Attr) bool {
				n.Why = a.Value.String()
				return a.Key != "reason"
			})
		})
	}
	return nil
}
