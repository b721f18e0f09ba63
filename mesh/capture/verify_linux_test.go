package capture

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"
)

func expectUncaptured(t *testing.T, pod *namespace) {
	t.Helper()
	if err := pod.try(Verify); err == nil || !strings.Contains(err.Error(), "traffic is not captured") {
		t.Errorf("a pod without rules: %v", err)
	}
}

func (n *namespace) sysctl(name, value string) {
	n.do(func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) })
}

// addAddresses gives the namespace an interface, but no default route.
func (n *namespace) addAddresses(addresses ...string) {
	n.ip("link add eth0 type veth peer name peer0", "link set eth0 up", "link set peer0 up")
	for _, a := range addresses {
		n.ip("addr add " + a + " dev eth0")
	}
}

// dropIPv6 adds a firewall to the namespace.
func (n *namespace) dropIPv6() {
	n.do(func() error {
		c := new(nftables.Conn)
		c.AddChain(&nftables.Chain{
			Table: c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv6, Name: "firewall"}), Name: "input",
			Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter,
			Policy: new(nftables.ChainPolicyDrop),
		})
		return c.Flush()
	})
}

// Every healthy pod passes, whoever installs its rules and whatever they exclude.
func TestCaptureIsVerified(t *testing.T) {
	const v4, v6 = "192.0.2.2/24", "fd00::2/64"
	d := newDaemonSet(t)
	d.startRelay()
	d.startInstaller()
	everything, _ := ParseNetworks("0.0.0.0/0, ::/0, 127.0.0.0/8, ::6")
	ports := []uint16{40000, 40001, 40002, 40003}
	for name, setUp := range map[string]func(*namespace){
		"no address":      func(*namespace) {},
		"IPv4":            func(n *namespace) { n.addAddresses(v4) },
		"IPv6":            func(n *namespace) { n.addAddresses(v6) },
		"dual stack":      func(n *namespace) { n.addAddresses(v4, v6) },
		"IPv6 disabled":   func(n *namespace) { n.addAddresses(v4); n.sysctl("ipv6/conf/all/disable_ipv6", "1") },
		"IPv6 dropped":    func(n *namespace) { n.addAddresses(v4); n.dropIPv6() },
		"no ::1":          func(n *namespace) { n.addAddresses(v4, v6); n.sysctl("ipv6/conf/lo/disable_ipv6", "1") },
		"strict rp":       func(n *namespace) { n.addAddresses(v4); n.sysctl("ipv4/conf/all/rp_filter", "1") },
		"restarted proxy": func(n *namespace) { n.addAddresses(v4, v6); n.serve("proxy", OutboundPort, InboundPort) },
	} {
		for _, by := range []string{ByPod, ByNode} {
			for _, e := range []Exclusions{{}, {ports, ports, everything}} {
				pod := newNamespace(t)
				pod.sysctl("ipv4/ip_local_port_range", "40000 40003")
				setUp(pod)
				if by == ByPod {
					pod.do(func() error { return Apply(node, e) })
				} else if err := d.request(pod, e, func(error) {}); err != nil {
					t.Fatal(err)
				}
				if err := pod.try(Verify); err != nil {
					t.Errorf("%s, by the %s, excluding %v: %v", name, by, e, err)
				}
			}
		}
	}
}

func TestMissingCaptureIsNoticed(t *testing.T) {
	pod := newNamespace(t)
	expectUncaptured(t, pod)
	pod.serve("proxy", OutboundPort, InboundPort)
	expectUncaptured(t, pod)

	pod.addAddresses("fd00::2/64")
	pod.do(addProxySource)
	pod.installOutbound(nftables.TableFamilyIPv4, []rule{toLoopback})
	pod.do(func() error { return connectThrough(testAddress4, loopback4) })
	expectUncaptured(t, pod) // only IPv4 is redirected

	pod.ip("link set lo down", "addr flush dev lo")
	if err := pod.try(Verify); err == nil || !strings.Contains(err.Error(), "ip link set lo up") {
		t.Errorf("without a loopback interface: %v", err)
	}
}

// An application may listen on a port in the ephemeral range, such as gRPC's 50051, and that range may include the
// proxy's ports.
func TestVerificationWorksWithAnyPortsAndLeavesThemFree(t *testing.T) {
	pod := newNamespace(t)
	pod.addAddresses("192.0.2.2/24", "fd00::2/64")
	pod.sysctl("ipv4/ip_local_port_range", "15001 15006")
	pod.do(func() error { return Apply(node, Exclusions{}) })
	for range 50 {
		pod.do(Verify)
	}
	pod.serve("application", 15001, 15002, 15003, 15004, 15005, 15006)
}

func TestVerificationWaitsForTheIPv6Route(t *testing.T) {
	pod := newNamespace(t)
	pod.addAddresses("fd00::2/64")
	pod.do(func() error { return replace(new(nftables.Conn), Exclusions{}) })
	ns, err := os.Open(fmt.Sprintf("/proc/self/task/%d/ns/net", pod.tid))
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	result := make(chan error, 1)
	go func() { result <- within(ns, Verify) }()
	for failed := false; !failed && len(result) == 0; time.Sleep(time.Millisecond) {
		stats, _ := os.ReadFile(fmt.Sprintf("/proc/self/task/%d/net/snmp6", pod.tid))
		failed = !regexp.MustCompile(`Ip6OutNoRoutes\s+0\n`).Match(stats)
	}
	pod.do(addProxySource)
	if err := <-result; err != nil {
		t.Error(err)
	}
}

// A sandbox connects to the agent from another network namespace than the one that has the pod's traffic.
func TestRulesInAnotherNamespaceDoNotCount(t *testing.T) {
	d := newDaemonSet(t)
	fileServer := newNamespace(t)
	pod := newNamespace(t)
	d.startRelay()
	d.startInstaller()
	if err := d.request(fileServer, Exclusions{}, func(error) {}); err != nil {
		t.Fatal(err)
	}
	fileServer.do(Verify)
	expectUncaptured(t, pod)
}

func (n *namespace) installOutbound(family nftables.TableFamily, rules []rule) {
	n.do(func() error {
		c := new(nftables.Conn)
		chain := c.AddChain(&nftables.Chain{
			Table: c.AddTable(&nftables.Table{Family: family, Name: "chancery"}), Name: "outbound",
			Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityNATDest,
		})
		for _, r := range rules {
			c.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: r})
		}
		return c.Flush()
	})
}
