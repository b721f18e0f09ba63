package applications

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/test/internal/namespace"
	"github.com/chancery-project/chancery/test/process"
)

// pod is a network namespace with a route through the node. In the control, it has no agent and no proxy.
type pod struct {
	namespace.Network
	name, account string
	ip, ipv6      string
	agent, proxy  *process.Process
}

// addPod adds a pod whose addresses end in a number. It lasts until the test ends, or until deletePod.
func (c *cluster) addPod(t testing.TB, name, account string, number int) *pod {
	p := &pod{
		Network: namespace.NewNetwork(t), name: name, account: account,
		ip: fmt.Sprint("10.77.0.", number), ipv6: fmt.Sprint("fd77::", number),
	}
	p.sysctl(t, "ipv6/conf/default/accept_dad=0")
	link := " dev pod-" + name
	c.node.IP(t, "link add pod-"+name+" up type veth peer name eth0 netns "+p.Path(), "address add "+nodeIP+link,
		"address add "+nodeIPv6+link, "route add "+p.ip+link, "route add "+p.ipv6+link)
	p.IP(t, "link set eth0 up", "address add "+p.ip+" peer "+nodeIP+" dev eth0", "route add default via "+nodeIP,
		"address add "+p.ipv6+" dev eth0", "route add default via "+nodeIPv6+" dev eth0 onlink")
	c.dns.Set(name+domain, p.ip)
	c.pods = append(c.pods, p)
	c.publish(t)
	t.Cleanup(func() { c.deletePod(t, p) })
	return p
}

func (c *cluster) deletePod(t testing.TB, p *pod) {
	i := slices.Index(c.pods, p)
	if i < 0 {
		return
	}
	if p.proxy != nil {
		p.proxy.Kill()
		p.agent.Kill()
	}
	c.node.IP(t, "link delete pod-"+p.name)
	c.pods = slices.Delete(c.pods, i, i+1)
	c.publish(t)
}

// startProxies gives pods their agents, capture rules and proxies, and waits until they are ready.
func (c *cluster) startProxies(t testing.TB, pods ...*pod) {
	if !c.proxies {
		return
	}
	for _, p := range pods {
		c.startAgent(t, p)
		c.startProxy(t, p)
	}
	for _, p := range pods {
		p.waitReady(t, p.proxy, "127.0.0.1:15021/healthz/ready")
	}
}

func (c *cluster) startAgent(t testing.TB, p *pod) {
	workload, err := c.tokens.Pod("shop", p.account, p.name, "node")
	check(t, err)
	c.Write(t, p.name+"/token", workload.Token)
	check(t, os.Chmod(c.Path(p.name), 0o755))
	c.Write(t, p.name+"-agent.yaml", fmt.Sprintf(`
server: 127.0.0.1:8443
serverRoots: state/roots.pem
tokenFile: %s/token
socket: %s
allowUIDs: [%d]
identity: %s
labels: {app: %s}
metrics: 127.0.0.1:0
`, p.name, c.Path(p.name+"/socket"), capture.ProxyUID, workload.ID, p.account))
	p.agent = c.Start(t, "agent", p.name+"-agent.yaml")
}

func (c *cluster) startProxy(t testing.TB, p *pod) {
	inPod := c.Installation
	inPod.Wrapper = []string{"nsenter", "--net=" + p.Path()}
	addresses := p.ip + "," + p.ipv6
	inPod.Command(t, "proxy", "capture", "--node-ip", nodeIP, "--pod-ip", addresses,
		"--exclude-inbound-ports", list(excludedPorts), "--exclude-outbound-ports", list(excludedPorts),
		"--exclude-outbound-networks", excludedNetwork).Must()
	// Envoy's user may have no access to the parents of the tools and of the socket, so it gets descriptors.
	bootstrap := inPod.Command(t, "proxy", "bootstrap", "--socket", "/proc/self/fd/8/socket", "--pod-ip", addresses)
	user := strconv.Itoa(capture.ProxyUID)
	p.proxy = p.command(t,
		"sh", "-c", `exec 9<"$0" 8<"$1" && shift && exec "$@"`, process.Tool(t, "envoy"), c.Path(p.name),
		"setpriv", "--reuid", user, "--regid", user, "--clear-groups", "--pdeathsig", "KILL", "/proc/self/fd/9",
		"--config-yaml", bootstrap.MustOutput(), "--concurrency", "1", "--disable-hot-restart", "-l", "warn",
		"--file-flush-interval-msec", "500",
	).Start(p.name + "-proxy")
}

func (p *pod) command(t testing.TB, line ...string) process.Command {
	return process.NewCommand(t, "nsenter", append([]string{"--net=" + p.Path()}, line...)...)
}

// sysctl applies settings of the form PATH=VALUE, below /proc/sys/net.
func (p *pod) sysctl(t testing.TB, settings ...string) {
	for _, setting := range settings {
		path, value, _ := strings.Cut(setting, "=")
		check(t, p.Do(func() error { return os.WriteFile("/proc/sys/net/"+path, []byte(value), 0) }))
	}
}

// waitReady waits until a program in the pod answers 200 at a URL without its scheme.
func (p *pod) waitReady(t testing.TB, program *process.Process, url string) {
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(_ context.Context, network, address string) (conn net.Conn, err error) {
			err = p.Do(func() error { conn, err = net.Dial(network, address); return err })
			return conn, err
		},
	}}
	program.WaitFor(t, process.Timeout, "is ready", func() error {
		_, err := process.HTTPGet(client, "http://"+url)
		return err
	})
}
