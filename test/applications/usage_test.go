package applications

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// proxyGrowthMiB is how much a proxy may grow over all scenarios. Envoy keeps the memory of its largest burst.
const proxyGrowthMiB = 32

// httpPorts are those on which the scenarios speak HTTP, so that proxies pool their connections.
var httpPorts = []int{httpPort, grpcPort, 7001, 7002}

// usage is what the programs in a cluster's pods hold, without the proxies.
type usage struct {
	sockets []socket
	mib     int
}

// socket is a TCP connection that a process still holds.
type socket struct {
	pod, state, local, peer string
}

func (c *cluster) sockets(t testing.TB) (ofPrograms, ofProxies []socket) {
	for _, p := range c.pods {
		for line := range strings.Lines(p.command(t, "ss", "-Htnp").MustOutput()) {
			f := strings.Fields(line)
			if len(f) < 6 {
				continue // closed by its process
			}
			s := socket{pod: p.name, state: f[0], local: f[3], peer: f[4]}
			if p.proxy != nil && strings.Contains(line, fmt.Sprintf("pid=%d,", p.proxy.PID())) {
				ofProxies = append(ofProxies, s)
			} else {
				ofPrograms = append(ofPrograms, s)
			}
		}
	}
	return ofPrograms, ofProxies
}

func (c *cluster) usage(t testing.TB) *usage {
	u := &usage{}
	u.sockets, _ = c.sockets(t)
	processes, err := filepath.Glob("/proc/[0-9]*")
	check(t, err)
	kib := 0
	for _, p := range c.pods {
		own, err := p.Stat()
		check(t, err)
		for _, dir := range processes {
			isProxy := p.proxy != nil && dir == fmt.Sprint("/proc/", p.proxy.PID())
			if other, err := os.Stat(dir + "/ns/net"); err == nil && os.SameFile(own, other) && !isProxy {
				kib += anonymousKiB(dir)
			}
		}
	}
	u.mib = kib >> 10
	return u
}

// anonymousKiB returns the resident memory of a process without its files, or 0 if it has exited.
func anonymousKiB(dir string) (kib int) {
	status, _ := os.ReadFile(dir + "/status")
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	fmt.Sscan(rest, &kib)
	return kib
}

// settledUsage returns the usage once the number of sockets has been the same for a second.
func (c *cluster) settledUsage(t testing.TB) *usage {
	u := c.usage(t)
	since := time.Now()
	process.Eventually(t, process.Timeout, "the programs' sockets settle", func() error {
		if now := c.usage(t); len(now.sockets) != len(u.sockets) {
			u = now
			since = time.Now()
		}
		if time.Since(since) < time.Second {
			return errors.New("they still change")
		}
		return nil
	})
	return u
}

// expectUsage checks that the programs hold as many sockets as in the control, which is nil if it has not run, and not
// much more memory. That varies from run to run, with garbage collection.
func (c *cluster) expectUsage(t testing.TB, control *usage) {
	if control == nil {
		return
	}
	var u *usage
	process.Eventually(t, process.Timeout, "the programs hold what they held in the control", func() error {
		if u = c.usage(t); len(u.sockets) != len(control.sockets) || u.mib > control.mib*3/2+8 {
			return fmt.Errorf("they have %+v, and had %+v", *u, *control)
		}
		return nil
	})
	t.Logf("the programs hold %d sockets and %d MiB; in the control, %d and %d",
		len(u.sockets), u.mib, len(control.sockets), control.mib)
}

// expectIdleProxies checks that the proxies keep only their pools for HTTP after all programs have exited.
func (c *cluster) expectIdleProxies(t testing.TB) {
	process.Eventually(t, process.Timeout, "the proxies have released their connections", func() error {
		_, all := c.sockets(t)
		pooled := map[string]bool{} // by the client's address
		for _, s := range all {
			pooled[s.local] = s.state == "ESTAB" && slices.ContainsFunc(httpPorts, func(port int) bool {
				return strings.HasSuffix(s.peer, fmt.Sprint(":", port))
			})
		}
		left := slices.DeleteFunc(all, func(s socket) bool { return pooled[s.local] || pooled[s.peer] })
		if len(left) > 0 {
			return fmt.Errorf("they hold %+v", left)
		}
		return nil
	})
}

// proxyMemory returns the MiB of each pod's proxy.
func (c *cluster) proxyMemory() map[*pod]int {
	all := map[*pod]int{}
	for _, p := range c.pods {
		all[p] = anonymousKiB(fmt.Sprint("/proc/", p.proxy.PID())) >> 10
	}
	return all
}

func (c *cluster) expectProxyMemory(t testing.TB, before map[*pod]int) {
	for p, mib := range c.proxyMemory() {
		t.Logf("the proxy of %s went from %d to %d MiB", p.name, before[p], mib)
		if mib == 0 || mib > before[p]+proxyGrowthMiB {
			t.Errorf("the proxy of %s has exited, or grown by more than %d MiB", p.name, proxyGrowthMiB)
		}
	}
}

var authenticatedPeer = regexp.MustCompile(`"(downstream_peer_uri_san|server_principal)":"spiffe:`)

// mutualTLSCalls counts the lines in the proxies' access logs that name an authenticated peer.
func (c *cluster) mutualTLSCalls() (n int) {
	for _, p := range c.pods {
		n += len(authenticatedPeer.FindAllString(p.proxy.Log(), -1))
	}
	return n
}

// expectMutualTLS checks that a scenario has not passed by avoiding the proxies.
func (c *cluster) expectMutualTLS(t testing.TB, before int) {
	process.Eventually(t, process.Timeout, "a proxy logs a call with mutual TLS", func() error {
		if c.mutualTLSCalls() == before {
			return errors.New("none has")
		}
		return nil
	})
}
