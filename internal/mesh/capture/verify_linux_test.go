package capture

import (
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/nftables"
)

func expectUncaptured(t *testing.T, pod *namespace) {
	t.Helper()
	if err := pod.try(Verify); err == nil || !strings.Contains(err.Error(), "traffic is not captured") {
		t.Errorf("a pod without rules: %v", err)
	}
}

// The pods have no route, their rules exclude everything, and the proxy's ports are in use.
func TestCaptureIsVerified(t *testing.T) {
	everything, _ := ParseNetworks("0.0.0.0/0, ::/0")
	for _, disableIPv6 := range []string{"0", "1"} {
		pod := newNamespace(t)
		expectUncaptured(t, pod)
		pod.serve("proxy", OutboundPort, InboundPort)
		expectUncaptured(t, pod)
		pod.do(func() error { return os.WriteFile("/proc/sys/net/ipv6/conf/all/disable_ipv6", []byte(disableIPv6), 0) })
		pod.do(func() error { return Apply(node, Exclusions{OutboundNetworks: everything}) })
		pod.do(func() error { return connectThrough(testAddress4, loopback4) })
		if disableIPv6 == "0" {
			pod.do(func() error { return connectThrough(testAddress6, netip.IPv6Loopback()) })
		}
		pod.do(Verify)
	}
}

// A sandbox connects to the agent from another network namespace than the one that has the pod's traffic.
func TestRulesInAnotherNamespaceDoNotCount(t *testing.T) {
	d, fileServer, pod := newDaemonSet(t), newNamespace(t), newNamespace(t)
	d.startRelay()
	d.startInstaller()
	if err := d.request(fileServer, Exclusions{}, func(error) {}); err != nil {
		t.Fatal(err)
	}
	fileServer.do(Verify)
	expectUncaptured(t, pod)
}

func TestRulesOfAnOlderAgentAreVerified(t *testing.T) {
	t.Parallel()
	pod := newNamespace(t)
	pod.do(func() error {
		c := new(nftables.Conn)
		chain := c.AddChain(&nftables.Chain{
			Table: c.AddTable(newTable()), Name: "outbound", Type: nftables.ChainTypeNAT,
			Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityNATDest,
		})
		isNew := func(r rule) bool { return reflect.DeepEqual(r[len(r)-1:], toLoopback) }
		for _, r := range slices.DeleteFunc(outboundRules(Exclusions{}), isNew) {
			c.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: r})
		}
		return c.Flush()
	})
	if pod.try(func() error { return connectThrough(testAddress4, loopback4) }) == nil {
		t.Fatal("the older rules redirect the test address")
	}
	pod.do(Verify)
}
