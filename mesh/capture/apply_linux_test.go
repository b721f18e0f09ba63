package capture

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/internal/testenv"
)

var node = []netip.Addr{netip.MustParseAddr("192.0.2.1")}

// namespace is a thread in a new network namespace.
type namespace struct {
	t    *testing.T
	work chan func()
	tid  int
}

func newNamespace(t *testing.T) *namespace {
	testenv.NeedPrivileges(t)
	testenv.Program(t, "ip")
	n := &namespace{t: t, work: make(chan func())}
	created := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		n.tid = unix.Gettid()
		created <- unix.Unshare(unix.CLONE_NEWNET)
		for f := range n.work {
			f()
		}
	}()
	t.Cleanup(func() { close(n.work) })
	if err := <-created; err != nil {
		t.Fatal(err)
	}
	n.ip("link set lo up")
	return n
}

func (n *namespace) try(f func() error) error {
	done := make(chan error)
	n.work <- func() { done <- f() }
	return <-done
}

func (n *namespace) do(f func() error) {
	n.t.Helper()
	if err := n.try(f); err != nil {
		n.t.Fatal(err)
	}
}

func (n *namespace) ip(commands ...string) {
	n.t.Helper()
	n.do(func() error {
		cmd := exec.Command("ip", "-batch", "-")
		cmd.Stdin = strings.NewReader(strings.Join(commands, "\n"))
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// serve answers each connection to a port with a name.
func (n *namespace) serve(name string, ports ...int) {
	for _, port := range ports {
		var l net.Listener
		n.do(func() (err error) {
			l, err = net.Listen("tcp", fmt.Sprintf("[::]:%d", port))
			return err
		})
		n.t.Cleanup(func() { l.Close() })
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				io.WriteString(c, name)
				c.Close()
			}
		}()
	}
}

// call returns the name of the listener that a user's connection reaches, or "nobody".
func (n *namespace) call(uid int, source, host string, port int, timeout time.Duration) string {
	answer := []byte("nobody")
	n.do(func() error {
		unix.Setfsuid(uid) // of this thread; it becomes the socket's owner
		defer unix.Setfsuid(0)
		d := net.Dialer{Timeout: timeout, LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
		c, err := d.Dial("tcp", net.JoinHostPort(host, fmt.Sprint(port)))
		if os.IsTimeout(err) {
			return nil
		} else if err != nil {
			return err
		}
		defer c.Close()
		answer, err = io.ReadAll(c)
		return err
	})
	return string(answer)
}

func (n *namespace) ruleCount() (count int) {
	n.do(func() error {
		c := new(nftables.Conn)
		chains, err := c.ListChains()
		for _, chain := range chains {
			rules, err := c.GetRules(chain.Table, chain)
			if err != nil {
				return err
			}
			count += len(rules)
		}
		return err
	})
	return count
}

func rulesFor(e Exclusions) int {
	return len(forgeryRules()) + len(inboundRules(e)) + len(outboundRules(e)) + len(sourceRules())
}

func TestRedirection(t *testing.T) {
	pod := newNamespace(t)
	peer := newNamespace(t)
	pod.ip(fmt.Sprint("link add eth0 type veth peer name eth0 netns ", peer.tid), "link set eth0 up",
		"addr add 192.0.2.2/24 dev eth0", "addr add fd00::2/64 dev eth0 nodad")
	peer.ip("link set eth0 up", "addr add 192.0.2.1/24 dev eth0", "addr add fd00::1/64 dev eth0 nodad",
		"addr add 192.0.2.129/24 dev eth0", "addr add fd00::1:1/64 dev eth0 nodad")
	pod.serve("application", 80, 81, 82, ReadyPort)
	pod.serve("outbound", OutboundPort)
	pod.serve("inbound", InboundPort)
	peer.serve("peer", 80, 81, 82)
	networks, _ := ParseNetworks("192.0.2.128/25, fd00::1:0/112")
	// The second call must replace these exclusions.
	pod.do(func() error { return Apply(node, Exclusions{InboundPorts: []uint16{80}, OutboundPorts: []uint16{80}}) })
	pod.do(func() error { return Apply(node, Exclusions{[]uint16{81}, []uint16{82}, networks}) })

	for _, ip := range []struct{ pod, peer, excluded, loopback, proxy string }{
		{"192.0.2.2", "192.0.2.1", "192.0.2.129", "127.0.0.1", "127.0.0.6"},
		{"fd00::2", "fd00::1", "fd00::1:1", "::1", "::6"},
	} {
		for _, c := range []struct {
			from         *namespace
			uid          int
			source, host string
			port         int
			want         string
		}{
			{peer, 0, "", ip.pod, 80, "inbound"},
			{peer, 0, "", ip.pod, 82, "inbound"},
			{peer, 0, "", ip.pod, 81, "application"},
			{peer, 0, "", ip.pod, ReadyPort, "application"},
			{peer, 0, "", ip.pod, OutboundPort, "nobody"},
			{peer, 0, "", ip.pod, InboundPort, "nobody"},
			{pod, 0, "", ip.peer, 80, "outbound"},
			{pod, 1000, "", ip.peer, 81, "outbound"},
			{pod, 1000, "", ip.peer, 82, "peer"},
			{pod, 1000, "", ip.excluded, 80, "peer"},
			{pod, 1000, "", ip.loopback, 80, "application"},
			{pod, 1000, "", ip.pod, 80, "application"},
			{pod, 1000, "", ip.loopback, OutboundPort, "nobody"},
			{pod, ProxyUID, "", ip.peer, 80, "peer"},
			{pod, ProxyUID, "", ip.loopback, 80, "application"},
			{pod, ProxyUID, ip.proxy, ip.pod, 80, "application"},
			{pod, ProxyUID, "", ip.pod, 80, "inbound"},
			{pod, ProxyUID, "", ip.pod, 81, "application"},
		} {
			timeout := 30 * time.Second
			if c.want == "nobody" {
				timeout = 100 * time.Millisecond
			}
			if got := c.from.call(c.uid, c.source, c.host, c.port, timeout); got != c.want {
				t.Errorf("from the pod: %t, UID %d, source %q, to %s port %d: reached %s, want %s",
					c.from == pod, c.uid, c.source, c.host, c.port, got, c.want)
			}
		}
	}
}

func TestLongestListsWithoutIPv6(t *testing.T) {
	pod := newNamespace(t)
	pod.do(func() error { return os.WriteFile("/proc/sys/net/ipv6/conf/all/disable_ipv6", []byte("1"), 0) })
	ports, _ := ParsePorts(strings.Repeat("80,", maxExclusions))
	networks, _ := ParseNetworks(strings.Repeat("fd00::/8,", maxExclusions))
	e := Exclusions{ports, ports, networks}
	for range 2 {
		pod.do(func() error { return Apply(node, e) })
		got := pod.ruleCount()
		want := rulesFor(e)
		if got != want {
			t.Errorf("%d rules, want %d", got, want)
		}
	}
}

func TestRefusals(t *testing.T) {
	n := newNamespace(t)
	refuses := func(message string, apply func() error) {
		t.Helper()
		if err := n.try(apply); err == nil || !strings.Contains(err.Error(), message) || n.ruleCount() != 0 {
			t.Errorf("got %v and %d rules, want %q and none", err, n.ruleCount(), message)
		}
	}
	apply := func() error { return Apply(node, Exclusions{}) }
	refuses("the node's IP address is required", func() error { return Apply(nil, Exclusions{}) })
	refuses("NET_ADMIN", func() error {
		header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
		var all [2]unix.CapUserData
		if err := unix.Capget(&header, &all[0]); err != nil {
			return err
		}
		less := all
		less[0].Effective &^= 1 << unix.CAP_NET_ADMIN
		if err := unix.Capset(&header, &less[0]); err != nil {
			return err
		}
		defer unix.Capset(&header, &all[0])
		return apply()
	})
	refuses("the host's network namespace", func() error {
		defer func(path string) { hostSysctl = path }(hostSysctl)
		hostSysctl = filepath.Join(t.TempDir(), "sysctl")
		if err := os.WriteFile(hostSysctl, nil, 0o644); err != nil {
			return err
		}
		return apply()
	})
	n.ip("addr add 192.0.2.1/32 dev lo")
	refuses("has the node's address 192.0.2.1", apply)
}
