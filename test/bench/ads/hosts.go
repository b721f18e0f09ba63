package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const (
	// egressPod is the child process that is a pod, its DNS server and every host.
	egressPod = "egress-pod"
	idleFor   = 30 * time.Second
	// forgetAfter is how long a proxy keeps resolving a host that it has used, plus one TTL.
	forgetAfter = 90 * time.Second

	entryYAML = `---
{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: {namespace: %s, name: host-%d},
 spec: {hosts: [host-%[2]d.example.com], resolution: DNS, ports: [{name: http, number: 80}, {name: tls, number: 443}]}}
`
)

// measureHosts measures a sidecar to which ServiceEntries open n hosts. CHANCERY_BIN selects a release as the baseline.
func measureHosts(ctx context.Context, dir string, n int) {
	if os.Geteuid() != 0 {
		fmt.Println("hosts: skipped, because network namespaces need root")
		return
	}
	objects := fmt.Sprintf(serviceYAML, namespace, "other", ip(240, 1), serverIP, account)
	for i := range n {
		objects += fmt.Sprintf(entryYAML, namespace, i)
	}
	_, socket, stop := startMesh(ctx, dir, objects, "passthrough: false", "egressNamespaces: ["+namespace+"]")
	defer stop()
	dir = filepath.Dir(socket)
	bootstrap := exec.Command(parts.Must(parts.Binary(ctx, dir)), "proxy", "bootstrap", "--socket", socket, "--pod-ip", clientIP)
	parts.Check(os.WriteFile(filepath.Join(dir, "envoy.json"), parts.Must(bootstrap.Output()), 0o644))
	pod := exec.CommandContext(ctx, "unshare", "-n", parts.Must(os.Executable()), egressPod, dir, strconv.Itoa(n))
	pod.Stdout = os.Stdout
	pod.Stderr = os.Stderr
	parts.Check(pod.Run())
}

// runEgressPod runs in a new network namespace.
func runEgressPod(dir string, n int) {
	parts.Check(exec.Command("sh", "-ec", `ip link add eth0 type veth peer name peer; for i in lo eth0 peer; do ip link set $i up; done
		ip addr add `+clientIP+`/24 dev eth0; ip route add default dev eth0`).Run())
	parts.Check(capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, capture.Exclusions{}))
	dns := &process.Nameserver{TTL: 30}
	host := func(i int) string { return fmt.Sprintf("host-%d.example.com", i) }
	for i := range n {
		dns.Set(host(i), "127.0.0.1")
	}
	go dns.Serve(parts.Must(net.ListenPacket("udp", "127.0.0.1:53")))
	go http.Serve(parts.Must(net.Listen("tcp", "127.0.0.1:80")), http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	resolver := filepath.Join(dir, "resolv.conf")
	parts.Check(os.WriteFile(resolver, []byte(process.ResolvConf("127.0.0.1")), 0o644))
	tools := cmp.Or(os.Getenv("CHANCERY_TOOLS"), parts.Must(filepath.Abs(".tools")))
	envoy := startEnvoy(context.Background(), filepath.Join(tools, "envoy"), filepath.Join(dir, "envoy.json"), process.WithResolver(resolver)...)
	defer envoy.Stop()
	callServices(0, nil)
	report := func(when string, after time.Duration) {
		time.Sleep(after)
		before := dns.Queries.Load()
		time.Sleep(idleFor)
		fmt.Printf("%d hosts, %s: %.1f MiB private, %.1f DNS queries a second\n", n, when,
			parts.Must(parts.ReadMemory(envoy.PID())).Private/mebibyte, float64(dns.Queries.Load()-before)/idleFor.Seconds())
	}
	if report("unused", 5*time.Second); n == 0 {
		return
	}
	for i := range n {
		request := parts.Must(http.NewRequest(http.MethodGet, "http://192.88.99.1", nil))
		request.Host = host(i)
		r := parts.Must(http.DefaultClient.Do(request))
		if r.Body.Close(); r.StatusCode != http.StatusOK {
			panic(request.Host + ": " + r.Status)
		}
	}
	report("idle again after a call to each", forgetAfter)
}
