// Command node measures a node agent and a server against a real API server that has streaming lists turned off.
// It needs the test tools.
//
// With -baseline, it measures only the agent's start, in turns with the release that the flag names.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

var (
	nodePods    = flag.Int("pods", 250, "pods on the agent's node")
	clusterPods = flag.Int("cluster-pods", 10000, "pods of 10 kB in the cluster; 0 skips the server's memory")
	outage      = flag.Duration("outage", time.Minute, "how long the server is down")
	baseline    = flag.String("baseline", "", "a release in CHANCERY_TOOLS to compare with: released-COMMIT")
	rounds      = flag.Int("rounds", 21, "starts of each binary, with -baseline")

	// A server signs only after its status record has announced the latest expiry. If its first record lacks that, the
	// second follows a second later, and an agent that starts sooner measures that wait.
	serverAge = flag.Duration("server-age", 1500*time.Millisecond, "how long the server is ready before the agent starts")
)

type bench struct {
	ctx         context.Context
	api         *apiserver.Server
	dir, binary string
	metrics     map[string]string // addresses by role
}

func main() {
	flag.Parse()
	if *rounds < 1 {
		log.Fatal("-rounds must be at least 1")
	}
	tools := cmp.Or(os.Getenv("CHANCERY_TOOLS"), parts.Must(filepath.Abs(".tools")))
	addr := func() string { return fmt.Sprint("127.0.0.1:", parts.Must(process.FreePort())) }
	b := &bench{ctx: context.Background(), dir: parts.Must(os.MkdirTemp("", "node")), metrics: map[string]string{"server": addr(), "agent": addr()}}
	defer os.RemoveAll(b.dir)
	b.binary = parts.Must(parts.Binary(b.ctx, b.dir))
	b.api = parts.Must(apiserver.Launch(apiserver.Config{
		Dir: b.dir + "/api", APIServer: tools + "/kube-apiserver", Etcd: tools + "/etcd", Args: []string{"--feature-gates=WatchList=false"},
	}))
	defer b.api.Stop()
	listen := addr()
	b.write("server.yaml", `{trustDomain: cluster.local, listen: %q, metrics: %q, state: {sqlite: state.db},
  auditLog: audit.jsonl, issuanceLog: log, naming: {clusters: [{name: k}]},
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
		listen, b.metrics["server"], b.api.Issuer, b.api.AdminKubeconfig)
	b.write("agent.yaml", `{server: %q, serverRoots: roots.pem, trustDomain: cluster.local, tokenFile: token,
  socket: s/a.sock, metrics: %q, node: {stateDir: state}, cache: {keyFile: cache.key}}`, listen, b.metrics["agent"])
	b.write("token", "%s", parts.Must(b.api.PodToken(b.ctx, parts.Must(b.api.CreatePod(b.ctx, apiserver.NewPod("agent", "agent", "a"))))))
	for i := range *nodePods - 1 {
		name := fmt.Sprint("app-", i)
		parts.Must(b.api.CreatePod(b.ctx, apiserver.NewPod(name, name, "a")))
	}
	if *baseline != "" {
		b.compareStarts(filepath.Join(tools, *baseline, "chancery"))
		return
	}
	b.install(b.binary).agent()
	if *clusterPods > 0 {
		b.fillCluster()
		fmt.Printf("server peak at %d pods without streaming lists: %d MiB (target 200)\n",
			*clusterPods, b.serverPeak(b.binary))
	}
}

func (b *bench) write(name, format string, args ...any) {
	parts.Check(os.WriteFile(filepath.Join(b.dir, name), fmt.Appendf(nil, format, args...), 0o600))
}

// install gives a binary a state of its own.
func (b *bench) install(binary string) *bench {
	own := *b
	own.dir = parts.Must(os.MkdirTemp(b.dir, ""))
	own.binary = binary
	for _, name := range []string{"server.yaml", "agent.yaml", "token"} {
		own.write(name, "%s", parts.Must(os.ReadFile(filepath.Join(b.dir, name))))
	}
	parts.Check(parts.MakeAuthority(b.ctx, binary, own.dir+"/server.yaml"))
	return &own
}

func (b *bench) start(role string) *process.Process {
	base := filepath.Join(b.dir, role)
	return parts.Must(process.Launch(process.Config{Name: role, Path: b.binary, Args: []string{role, "-c", base + ".yaml"}, Log: base + ".log"}))
}

// await waits until a page of the process matches a pattern n times.
func (b *bench) await(p *process.Process, path, pattern string, n int) {
	re := regexp.MustCompile(pattern)
	parts.Check(p.Await(2*time.Minute, "shows "+pattern, func() error {
		page, err := process.HTTPGet(http.DefaultClient, "http://"+b.metrics[p.Name]+path)
		if got := len(re.FindAll(page, n)); got < n {
			return fmt.Errorf("%d of %d matches (%v)", got, n, err)
		}
		return nil
	}))
}

// startNode starts a server and then an agent. It returns how long the agent took to get all identities.
func (b *bench) startNode() (server, agent *process.Process, took time.Duration) {
	server = b.start("server")
	b.await(server, "/readyz", "ok", 1)
	time.Sleep(*serverAge)
	began := time.Now()
	agent = b.start("agent")
	return server, agent, renewedAt(agent, "", *nodePods).Sub(began)
}

// renewedAt waits for the agent's nth SVID of the pods whose names have a prefix, and returns the time of its log line.
// Polling the metrics would keep the agent busy.
func renewedAt(agent *process.Process, prefix string, n int) (at time.Time) {
	parts.Check(agent.Await(time.Minute, "has the SVIDs", func() error {
		between := strings.Split(agent.Log(), ` level=INFO msg="identity renewed" pod=default/`+prefix)
		if len(between) <= n {
			return fmt.Errorf("%d of %d are logged", len(between)-1, n)
		}
		before := between[n-1]
		at = parts.Must(time.Parse(time.RFC3339, before[strings.LastIndex(before, "=")+1:]))
		return nil
	}))
	return at
}

// compareStarts prints the spread of each binary's starts, and of the memory after them.
func (b *bench) compareStarts(release string) {
	var sides [2]struct{ seconds, agent, server []float64 }
	binaries := []string{b.binary, release}
	for round := range *rounds {
		for _, i := range []int{round % 2, 1 - round%2} { // each goes first in turn
			server, agent, took := b.install(binaries[i]).startNode()
			s := &sides[i]
			s.seconds = append(s.seconds, took.Seconds())
			s.agent = append(s.agent, parts.Must(parts.ReadMemory(agent.PID())).Private)
			s.server = append(s.server, parts.Must(parts.ReadMemory(server.PID())).Private)
			agent.Kill()
			server.Kill()
		}
	}
	for i, name := range []string{"this code", "baseline"} {
		fmt.Printf("%s: %d identities after %s s; agent %s MB; server %s MB\n",
			name, *nodePods, spread(sides[i].seconds), spread(sides[i].agent), spread(sides[i].server))
	}
}

// spread formats the median and the range.
func spread(values []float64) string {
	return fmt.Sprintf("%.3g (%.3g to %.3g)", statistics.Median(values), slices.Min(values), slices.Max(values))
}

func (b *bench) agent() {
	server, agent, took := b.startNode()
	defer func() { agent.Kill(); server.Kill() }()
	fmt.Printf("%d identities %.2f s after the agent's start (target 2)\n", *nodePods, took.Seconds())
	b.newPods(agent)
	fmt.Printf("agent private memory %.1f MB (target 40)\n", parts.Must(parts.ReadMemory(agent.PID())).Private)

	server.Kill()
	agent.Kill()
	began := time.Now()
	agent = b.start("agent")
	b.await(agent, "/metrics", `svid_expiry_seconds\S*spiffe://`, *nodePods)
	fmt.Printf("restart from the cache %.2f s (target 1)\n", time.Since(began).Seconds())
	time.Sleep(*outage)
	began = time.Now()
	server = b.start("server")
	b.await(agent, "/readyz", "ok", 1)
	fmt.Printf("reconnect after an outage of %s: %.1f s (target 10)\n", *outage, time.Since(began).Seconds())
}

// newPods times pods from the request that creates them to the agent's log line for their SVID.
func (b *bench) newPods(agent *process.Process) {
	const n = 200
	var ready, created []time.Duration
	pods := b.api.Client.CoreV1().Pods(metav1.NamespaceDefault)
	for i := range n {
		name := fmt.Sprint("new-", i)
		began := time.Now()
		parts.Must(pods.Create(b.ctx, apiserver.NewPod(name, "app-0", "a"), metav1.CreateOptions{}))
		created = append(created, time.Since(began))
		ready = append(ready, renewedAt(agent, name+" ", 1).Sub(began))
		parts.Check(pods.Delete(b.ctx, name, *metav1.NewDeleteOptions(0)))
	}
	slices.Sort(ready)
	slices.Sort(created)
	fmt.Printf("pod created to SVID ready: p50 %d ms, p99 %d ms (target 100); the API call alone: p50 %d ms, p99 %d ms\n",
		ready[n/2].Milliseconds(), ready[n*99/100].Milliseconds(), created[n/2].Milliseconds(), created[n*99/100].Milliseconds())
}

func (b *bench) fillCluster() {
	var g errgroup.Group
	g.SetLimit(8)
	for i := range *clusterPods {
		p := apiserver.NewPod(fmt.Sprint("pod-", i), fmt.Sprint("app-", i%(*nodePods-1)), fmt.Sprint("node-", i%100))
		for j := range 8 {
			p.Labels[fmt.Sprint("example.test/label-", j)] = p.Spec.ServiceAccountName
		}
		p.Spec.Containers[0].Args = slices.Repeat([]string{strings.Repeat("x", 100)}, 90)
		g.Go(func() error {
			_, err := b.api.Client.CoreV1().Pods(p.Namespace).Create(b.ctx, p, metav1.CreateOptions{})
			return err
		})
	}
	parts.Check(g.Wait())
}

func (b *bench) serverPeak(binary string) (mib int) {
	server := b.install(binary).start("server")
	defer server.Kill()
	b.await(server, "/metrics", `(server_cluster_ready\S* 1|naming_cluster_unread\S* 0)\n`, 2)
	peak := regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(parts.Must(os.ReadFile(fmt.Sprintf("/proc/%d/status", server.PID()))))
	return parts.Must(strconv.Atoi(string(peak[1]))) / 1024
}
