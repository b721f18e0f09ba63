package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/drain"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	// The child processes: the application of each pod, and the client in the first.
	application, client = "application", "client"

	clientIP, serverIP = "192.0.2.1", "192.0.2.2"
	// Neither pod captures directPort.
	servicePort, directPort = 8080, 9080

	requests = 1000
	mebibyte = (1 << 20) / 1e6 // in MB
)

// measureSidecars runs two pods, which are network namespaces with capture rules and a real Envoy as it is injected.
// The services that are called lead to the second.
func measureSidecars(ctx context.Context, dir string) {
	if os.Geteuid() != 0 {
		fmt.Println("sidecars: skipped, because network namespaces need root")
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	var objects strings.Builder
	for i := range *among {
		ns := namespace
		endpoints := serverIP
		if i >= *called { // one namespace would exceed its quota
			ns = fmt.Sprint("ns-", i%50)
			endpoints = ip(10, 2*i) + "]}, {addresses: [" + ip(10, 2*i+1)
		}
		fmt.Fprintf(&objects, serviceYAML, ns, fmt.Sprint("service-", i), ip(240, i+1), endpoints, account)
	}
	chancery := parts.Must(parts.Binary(ctx, dir))
	_, socket, stop := startMeshOf(ctx, chancery, dir, objects.String())
	defer stop()
	tools := cmp.Or(os.Getenv("CHANCERY_TOOLS"), parts.Must(filepath.Abs(".tools")))
	fmt.Printf("Envoy among %d services; load average %s\n", *among,
		strings.Fields(string(parts.Must(os.ReadFile("/proc/loadavg"))))[0])
	measureSidecar(ctx, chancery, filepath.Join(tools, "envoy"), socket)
}

// pair is the two pods, the client's first, with their proxies.
type pair struct{ pods, envoys [2]*parts.Process }

func inside(ctx context.Context, pod *parts.Process, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", append([]string{"-n", "-t", strconv.Itoa(pod.PID())}, args...)...)
}

func run(ctx context.Context, pod *parts.Process, args ...string) {
	cmd := inside(ctx, pod, args...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	parts.Check(cmd.Run())
}

// startPair returns once both proxies are ready. They get their bootstraps from a binary of Chancery.
func startPair(ctx context.Context, chancery, envoy, socket string) *pair {
	self := parts.Must(os.Executable())
	dir := filepath.Dir(socket)
	p := new(pair)
	for i := range p.pods {
		started := filepath.Join(parts.Must(os.MkdirTemp(dir, "")), "started")
		p.pods[i] = parts.Must(parts.Start(ctx, filepath.Dir(started), "unshare", "-n", self, application, started))
		parts.Check(p.pods[i].WaitFor(ctx, "the application", func() bool { _, err := os.Stat(started); return err == nil }))
	}
	run(ctx, p.pods[0], strings.Fields(fmt.Sprint("ip link add eth0 type veth peer name eth0 netns ", p.pods[1].PID()))...)
	for i, address := range []string{clientIP, serverIP} {
		run(ctx, p.pods[i], "sh", "-ec",
			"ip addr add "+address+"/24 dev eth0; ip link set eth0 up; ip route add default dev eth0")
		file := filepath.Join(dir, address+".json")
		bootstrap := exec.CommandContext(ctx, chancery, "proxy", "bootstrap", "--socket", socket, "--pod-ip", address)
		parts.Check(os.WriteFile(file, parts.Must(bootstrap.Output()), 0o644))
		p.envoys[i] = startEnvoy(ctx, envoy, file, "nsenter", "-n", "-t", strconv.Itoa(p.pods[i].PID()))
	}
	for i := range p.pods {
		for inside(ctx, p.pods[i], self, client, "0").Run() != nil {
			parts.Check(cmp.Or(p.envoys[i].Ended(), ctx.Err()))
		}
	}
	return p
}

func (p *pair) stop() {
	for i := range p.pods {
		p.envoys[i].Stop()
		p.pods[i].Stop()
	}
}

func measureSidecar(ctx context.Context, chancery, envoy, socket string) {
	p := startPair(ctx, chancery, envoy, socket)
	defer p.stop()
	envoys := p.envoys
	fmt.Printf("  ready after %.2f CPU seconds (target 1), with %.1f MiB of private memory\n",
		parts.Must(parts.CPUTime(envoys[0].PID())).Seconds(), parts.Must(parts.ReadMemory(envoys[0].PID())).Private/mebibyte)
	run(ctx, p.pods[0], parts.Must(os.Executable()), client, strconv.Itoa(*called),
		strconv.Itoa(envoys[0].PID()), strconv.Itoa(envoys[1].PID()))
	m := parts.Must(parts.ReadMemory(envoys[0].PID()))
	fmt.Printf("  after calling %d services: %.1f MiB private (target 40), and %.1f MiB of the shared program\n",
		*called, m.Private/mebibyte, (m.RSS-m.Private)/mebibyte)
	m = parts.Must(parts.ReadMemory(envoys[1].PID()))
	fmt.Printf("  the server's proxy: %.1f MiB private\n", m.Private/mebibyte)
}

// startEnvoy runs Envoy as it is injected, under a command that enters its pod.
func startEnvoy(ctx context.Context, binary, bootstrap string, enter ...string) *parts.Process {
	dir := filepath.Dir(bootstrap)
	uid := strconv.Itoa(capture.ProxyUID)
	open := []string{"-c", `exec 9<"$0" && exec "$@"`, binary} // Envoy's user may have no access to the tools
	return parts.Must(parts.Start(ctx, parts.Must(os.MkdirTemp(dir, "")), "sh", slices.Concat(open, enter, []string{
		"setpriv", "--reuid", uid, "--regid", uid, "--clear-groups", "--pdeathsig", "KILL", "/proc/self/fd/9",
		"-c", bootstrap, "--concurrency", "2", "--disable-hot-restart", "--log-level", "warn",
	}, drain.EnvoyArgs(dir))...))
}

// serveApplication runs in a new network namespace. It creates a file once it listens.
func serveApplication(started string) {
	parts.Check(exec.Command("ip", "link", "set", "lo", "up").Run())
	direct := []uint16{directPort}
	parts.Check(capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")},
		capture.Exclusions{InboundPorts: direct, OutboundPorts: direct}))
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(answer)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	for _, port := range []int{servicePort, servicePort + 1, servicePort + 2, directPort} {
		go server.Serve(parts.Must(net.Listen("tcp", fmt.Sprint(":", port))))
	}
	parts.Check(os.WriteFile(started, nil, 0o600))
	io.Copy(io.Discard, os.Stdin) // until the parent exits
}

// answer serves the application's requests. Those for other paths than the three get the caller's identity.
func answer(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/download":
		size, _ := strconv.ParseInt(r.URL.Query().Get("bytes"), 10, 64)
		io.CopyN(w, zeros{}, size)
	case "/upload":
		io.Copy(io.Discard, r.Body)
	case "/stall":
		<-r.Context().Done()
	default:
		io.WriteString(w, r.Header.Get("X-Forwarded-Client-Cert"))
	}
}

// zeros is an endless body. It leaves the buffers as they are, because nobody looks at the bytes.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) { return len(b), nil }

// callServices waits for the pod's proxy, and then times requests to n services. Each one is paired with a direct
// request, so that both see the same load. It also reports the proxies' CPU time, which depends less on load.
func callServices(n int, proxyPIDs []string) {
	ready := fmt.Sprintf("http://127.0.0.1:%d/healthz/ready", ads.ReadyPort)
	for began := time.Now(); parts.Get(context.Background(), ready) != nil; time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > 5*time.Second {
			os.Exit(1)
		}
	}
	if n == 0 {
		return
	}
	direct := fmt.Sprintf("http://%s:%d/", serverIP, directPort)
	get := func(c *http.Client, url string) time.Duration {
		began := time.Now()
		r := parts.Must(c.Get(url))
		body := string(parts.Must(io.ReadAll(r.Body)))
		r.Body.Close()
		if r.StatusCode != http.StatusOK || strings.Contains(body, "spiffe://") == (url == direct) {
			panic(fmt.Sprintf("%s: %s: %s", url, r.Status, body))
		}
		return time.Since(began)
	}
	cpuTime := func() (sum time.Duration) {
		for _, pid := range proxyPIDs {
			sum += parts.Must(parts.CPUTime(parts.Must(strconv.Atoi(pid))))
		}
		return sum
	}
	measure := func(what string, count, services int, reuse bool) {
		c := &http.Client{Transport: &http.Transport{DisableKeepAlives: !reuse}, Timeout: time.Minute}
		var meshed, bare []time.Duration
		before := cpuTime()
		for i := range count {
			meshed = append(meshed, get(c, "http://"+ip(240, i%services+1)))
			bare = append(bare, get(c, direct))
		}
		fmt.Printf("  %s\n    through the proxies: %s; %.2f ms of their CPU\n    direct: %s\n", what, summary(meshed),
			(cpuTime()-before).Seconds()*1000/float64(count), summary(bare))
	}
	measure("first connection to a service (target: 50 ms more)", n, n, false)
	measure("later connection", requests/4, n, false)
	measure("request on an open connection", requests, 1, true)
}

func summary(took []time.Duration) string {
	slices.Sort(took)
	at := func(percent int) float64 { return took[(len(took)-1)*percent/100].Seconds() * 1000 }
	return fmt.Sprintf("fastest %.2f ms, median %.2f ms, p90 %.2f ms, slowest %.1f ms", at(0), at(50), at(90), at(100))
}
