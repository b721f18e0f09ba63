package capture

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// daemonSet is a relay that authorizes everybody, and an installer in a network namespace of its own.
type daemonSet struct {
	t                *testing.T
	own              *namespace
	relay, installer string
}

func newDaemonSet(t *testing.T) *daemonSet {
	dir := t.TempDir()
	return &daemonSet{t, newNamespace(t), filepath.Join(dir, "r"), filepath.Join(dir, "i")}
}

func (d *daemonSet) run(f func()) {
	var wg sync.WaitGroup
	wg.Go(f)
	d.t.Cleanup(wg.Wait)
}

func (d *daemonSet) startRelay() {
	var l net.Listener
	d.own.do(func() (err error) { l, err = net.Listen("unix", d.relay); return err })
	d.run(func() {
		Accept(d.t.Context(), l, func(pod *net.UnixConn) {
			defer pod.Close()
			Relay(d.t.Context(), pod, d.installer, func() error { return nil })
		})
	})
}

// startInstaller occupies the thread of d.own.
func (d *daemonSet) startInstaller() {
	d.run(func() {
		if err := d.own.try(func() error { return Installer{node}.Serve(d.t.Context(), d.installer) }); err != nil {
			d.t.Error(err)
		}
	})
}

func (d *daemonSet) request(pod *namespace, e Exclusions, waiting func(error)) error {
	ctx, cancel := context.WithTimeout(d.t.Context(), time.Minute)
	defer cancel()
	return pod.try(func() error { return Request(ctx, d.relay, e, waiting) })
}

func TestNodeCapturesOnlyTheCallerAndOnlyOnce(t *testing.T) {
	d := newDaemonSet(t)
	pod := newNamespace(t)
	other := newNamespace(t)
	d.startRelay()
	pod.ip("link add eth0 type veth peer name peer", "link set eth0 up", "link set peer up",
		"addr add 192.0.2.2/24 dev eth0")
	pod.serve("outbound", OutboundPort)
	e := Exclusions{OutboundPorts: []uint16{82}}
	start := sync.OnceFunc(d.startInstaller) // only after the pod has found it missing
	if err := d.request(pod, e, func(error) { start() }); err != nil {
		t.Fatal(err)
	}
	if err := d.request(pod, e, func(error) {}); err != nil {
		t.Errorf("a restarted init container: %v", err)
	}
	everything, _ := ParseNetworks("0.0.0.0/0")
	for _, later := range []Exclusions{{OutboundNetworks: everything}, {InboundPorts: []uint16{82}}, {}} {
		if err := d.request(pod, later, func(error) {}); !errors.As(err, new(Refusal)) {
			t.Errorf("changing the exclusions to %v: %v", later, err)
		}
	}
	if got := pod.call(1000, "", "192.0.2.9", 80, time.Minute); got != "outbound" {
		t.Errorf("a connection reached %s", got)
	}
	if got, want := pod.ruleCount(), rulesFor(e); got != want || other.ruleCount() != 0 {
		t.Errorf("the pod has %d rules, want %d; another has %d", got, want, other.ruleCount())
	}

	other.do(func() error { return Apply(node, Exclusions{}) })
	if err := d.request(other, e, func(error) {}); !errors.As(err, new(Refusal)) {
		t.Errorf("changing the rules of a privileged init container: %v", err)
	}
}

func TestNodeRefusesItsOwnNamespaces(t *testing.T) {
	d := newDaemonSet(t)
	byAddress := newNamespace(t)
	byProcess := newNamespace(t)
	agent := newNamespace(t)
	byAddress.ip("addr add 192.0.2.1/32 dev lo")
	path := hostNamespace
	t.Cleanup(func() { hostNamespace = path })
	hostNamespace = fmt.Sprintf("/proc/%d/ns/net", byProcess.tid)
	own, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", d.own.tid))
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	agent.do(func() error { return enter(own) })
	d.startRelay()
	d.startInstaller()
	for name, n := range map[string]*namespace{"address": byAddress, "process": byProcess, "agent": agent} {
		err := d.request(n, Exclusions{}, func(error) {})
		if !errors.As(err, new(Refusal)) || !strings.Contains(err.Error(), "hostNetwork") || n.ruleCount() != 0 {
			t.Errorf("%s: got %v and %d rules", name, err, n.ruleCount())
		}
	}
}

// The init container's success starts the application.
func TestRequestWaitsWithoutAnAgent(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour+retryInterval/2) // between two attempts
		defer cancel()
		reports := 0
		err := Request(ctx, socket, Exclusions{}, func(error) { reports++ })
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() == nil || reports != 1 {
			t.Errorf("got %v after %d reports", err, reports)
		}
	})
}

func TestOnlyAConfirmationIsSuccess(t *testing.T) {
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, answer := range []string{"", "{}", "null", `{"installed": true`, `{"error": "busy"}`} {
		go func() {
			if c, err := l.Accept(); err == nil {
				readRequest(c)
				io.WriteString(c, answer)
				c.Close()
			}
		}()
		if exchange(t.Context(), l.Addr().String(), request{}, nil) == nil {
			t.Errorf("%q counts as success", answer)
		}
	}
}

func TestBadRequests(t *testing.T) {
	for _, request := range []string{
		"", "x", `{"pid": 1}`, `{"inboundPorts": [0]}`, `{"outboundPorts": [65536]}`, `{"outboundNetworks": [""]}`,
		`{"outboundNetworks": ["::ffff:10.0.0.0/104"]}`, strings.Repeat(" ", maxMessage) + "{}",
		`{"inboundPorts": [` + strings.Repeat("1,", maxExclusions) + "1]}",
	} {
		if _, err := readRequest(strings.NewReader(request)); err == nil {
			t.Errorf("%.60q is accepted", request)
		}
	}
	list := func(item string) string { return "[" + strings.Repeat(item+",", maxExclusions-1) + item + "]" }
	longest := fmt.Sprintf(`{"inboundPorts":%s,"outboundPorts":%[1]s,"outboundNetworks":%s}`,
		list("65535"), list(`"ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128"`))
	if _, err := readRequest(strings.NewReader(longest)); err != nil {
		t.Errorf("the longest request: %v", err)
	}
}
