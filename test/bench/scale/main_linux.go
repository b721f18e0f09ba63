package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
)

var (
	pods        = flag.Int("pods", 15_000, "pods; there is a node for every 30")
	services    = flag.Int("services", 0, "Services (default: pods/15)")
	extra       = flag.Int("endpoints", 0, "endpoints without a pod for each Service, at most 99")
	namespaces  = flag.Int("namespaces", 0, "namespaces (default: pods/75)")
	policies    = flag.Int("policies", 0, "AuthorizationPolicies, at most one for each Service")
	withMesh    = flag.Bool("mesh", true, "enable the mesh")
	agents      = flag.Int("agents", -1, "simulated node agents (default: a third of the nodes)")
	byTopic     = flag.Bool("topics", true, "agents subscribe to what their pods call; if false, to nothing")
	failover    = flag.Bool("failover", true, "connect half of all agents at the end")
	idle        = flag.Duration("idle", 0, "how long to measure without changes")
	steady      = flag.Duration("steady", 0, "how long to measure while one certificate is issued each second")
	baseline    = flag.String("baseline", "", "a binary, or a release in CHANCERY_TOOLS, to measure in turns")
	templated   = flag.Bool("template", false, "measure with and without one ClusterSPIFFEID for all pods, in turns")
	rounds      = flag.Int("rounds", 3, "runs of each variant, with -baseline or -template")
	proxies     = flag.Int("proxies", 0, "simulated proxies of a real node agent")
	dials       = flag.Int("dials", 3, "Services that each pod calls")
	churn       = flag.Int("churn", 1000, "pods to replace, at 100 a second")
	limit       = flag.Int64("limit", 512, "the memory limit that the server sees, in MiB; 0 for none")
	guard       = flag.Int64("guard", 4000, "stop if a process exceeds this many MiB")
	waitTimeout = flag.Duration("timeout", 10*time.Minute, "limit of each wait")
	keep        = flag.String("keep", "", "directory to work in and keep (default: a temporary one)")
	hookCommand = flag.String("hook", "", "program to run with the argument before-PHASE or after-PHASE")

	program = os.Getenv("CHANCERY_BIN")
	check   = parts.Check
)

const serverAddress, serverMetrics = "127.0.0.1:8400", "127.0.0.1:9400"

func must[T any](v T, err error) T { return parts.Must(v, err) }

func fail(format string, args ...any) {
	warnings()
	fmt.Printf("FAILED: "+format+"\n", args...)
	os.Exit(1)
}

func write(name, format string, args ...any) (path string) {
	check(os.WriteFile(name, fmt.Appendf(nil, format, args...), 0o600))
	return must(filepath.Abs(name))
}

func main() {
	if len(os.Args) == 2 && os.Args[1] == connectCommand {
		connectSocket()
	}
	runtime.LockOSThread() // children end with the thread that started them
	flag.Parse()
	switch {
	case os.Getenv("SCALE_INSIDE") != "":
	case *baseline == "" && !*templated:
		os.Exit(isolate("", os.Stdout))
	case *keep != "" || *rounds < 1 || (*baseline != "" && *templated):
		fail("-baseline and -template need at least one round and no -keep, and exclude each other")
	default:
		os.Exit(compare())
	}
	check(exec.Command("ip", "link", "set", "lo", "up").Run())
	run()
}

// isolate runs this program again in its own namespaces and directory. An empty binary means this code.
func isolate(binary string, out io.Writer, moreFlags ...string) int {
	cmd := exec.Command(must(os.Executable()), slices.Concat(os.Args[1:], moreFlags)...)
	cmd.Stdout = out
	cmd.Stderr = os.Stderr
	cmd.Dir = *keep
	if *keep == "" {
		cmd.Dir = must(os.MkdirTemp("", "scale"))
		defer os.RemoveAll(cmd.Dir)
	}
	check(os.MkdirAll(cmd.Dir, 0o700))
	if binary == "" {
		binary = must(parts.Binary(context.Background(), must(filepath.Abs(cmd.Dir))))
	}
	cmd.Env = append(os.Environ(), "SCALE_INSIDE=1", "CHANCERY_BIN="+binary)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL,
	}
	if os.Getuid() != 0 {
		cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// showLimit covers the control groups, in this run's own mount namespace, with files that show a memory limit.
func showLimit(mebibytes int64) {
	check(syscall.Mount("tmpfs", "/sys/fs/cgroup", "tmpfs", 0, ""))
	check(os.Mkdir("/sys/fs/cgroup/memory", 0o700))
	write("/sys/fs/cgroup/memory/memory.limit_in_bytes", "%d\n", mebibytes*mib)
	write("/sys/fs/cgroup/memory.max", "%d\n", mebibytes*mib)
}

// configure writes the server's configuration and creates its authority.
func configure(kubeconfig string) (config string) {
	key := make([]byte, 32)
	rand.Read(key)
	write("state.key", "%s\n", base64.StdEncoding.EncodeToString(key))
	check(os.Mkdir("server", 0o700))
	more := ""
	if *withMesh {
		more = "mesh: {clusters: [{name: Kubernetes}]}"
	}
	agents := "[" + namespaceOf(agentService) + "/" + appOf(agentService) + "]"
	if *templated {
		agents += ", clusterSPIFFEIDs: {}"
	}
	config = write("server/server.yaml", `trustDomain: cluster.local
listen: %s
metrics: %s
state: {kubernetes: {namespace: state, kubeconfig: %s}, sealingKey: ../state.key, replica: chancery-0}
auditLog: audit.jsonl
issuanceLog: log
clusters:
- {name: Kubernetes, issuer: %q, audiences: [chancery], kubeconfig: %[3]s, tokenReview: never, nodeAgents: %[5]s}
publishing: {configMaps: {name: chancery-roots}}
naming: {clusters: [{name: Kubernetes}]}
policy: {clusters: [{name: Kubernetes, status: none}]}
%s
`, serverAddress, serverMetrics, kubeconfig, issuer, agents, more)
	check(parts.MakeAuthority(context.Background(), program, config))
	return config
}

func run() {
	*services, *namespaces = cmp.Or(*services, max(1, *pods/15)), cmp.Or(*namespaces, max(1, *pods/75))
	lastNodePods = *proxies
	makeCluster()
	if *agents < 0 {
		*agents = (nodes + 2) / 3
	}
	fmt.Printf("cluster pods=%d (%d bytes of JSON, %d of protobuf) services=%d namespaces=%d nodes=%d mesh=%t\n",
		*pods, len(podAt(0).encode(false)), len(podAt(0).encode(true)), *services, *namespaces, nodes, *withMesh)
	showLimit(*limit)
	prepareStore()
	config := configure(startAPI())
	var highest int64
	measure := func(name string, n int, run func()) (seconds float64) {
		cpu, peak := phase(name, n, run)
		highest = max(highest, peak["server"])
		return cpu["server"]
	}
	figures := []string{fmt.Sprintf("pods=%d mesh=%t agents=%d", *pods, *withMesh, *agents)}
	figure := func(format string, args ...any) { figures = append(figures, fmt.Sprintf(format, args...)) }

	figure("start_cpu_s=%.1f", measure("start", *pods, func() {
		start("server", serverMetrics, exec.Command(program, "server", "-c", config))
		await("readiness", func() bool { return get(serverMetrics+"/readyz") != "" })
		await("the lists", func() bool { return listing.Load() == 0 })
	}))
	if *agents > 0 {
		figure("agents_cpu_s=%.1f", measure("agents", *agents, func() { startAgents(0, *agents) }))
		fmt.Printf("  policy subscriptions=%d answered=%d\n", subscriptions.Load(), policySets.Load())
		if *templated && registered.Load() == 0 {
			fail("no pod has a registration")
		}
	}
	if *idle > 0 {
		seconds := max(1, int(idle.Seconds()))
		figure("idle_ms_per_s=%.1f", 1e3/float64(seconds)*measure("idle", seconds, func() { time.Sleep(*idle) }))
	}
	if *steady > 0 {
		seconds := max(1, int(steady.Seconds()))
		figure("steady_ms_per_s=%.1f", 1e3/float64(seconds)*measure("steady", seconds, func() { issueSteadily(seconds) }))
	}
	if *churn > 0 {
		figure("churn_ms_per_pod=%.1f", 1e3/float64(*churn)*measure("churn", *churn, func() {
			tick := time.Tick(10 * time.Millisecond)
			for i := range *churn {
				<-tick
				replacePod(lastNodePods + i*7919%(apps-lastNodePods))
			}
		}))
	}
	if *proxies > 0 {
		measureNode(figure)
	}
	if more := nodes/2 - *agents; *failover && *agents > 0 && more > 0 { // one of three servers is down
		_, peak := phase("failover", more, func() { startAgents(*agents, nodes/2) })
		figure("half_of_agents_peak_mib=%d", peak["server"])
	}
	var status []byte
	var took []time.Duration
	for range 15 {
		began := time.Now()
		status, _ = exec.Command(program, "status", "-c", config).CombinedOutput() // findings set its exit code
		took = append(took, time.Since(began))
	}
	figure("status_ms=%d", statistics.Median(took).Milliseconds())
	findings, _, _ := strings.Cut(string(status), "\n\n")
	fmt.Printf("status: %.1000s\n", findings)
	warnings()
	fmt.Printf("%s server_peak_mib=%d streams_lost=%d\n", strings.Join(figures, " "), highest, streamsLost.Load())
}
