//go:build linux

package linkerd

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/apiserver"
)

// TestRealProxyAfterAdoption has a network namespace of its own, because it uses the addresses of TestRealProxy.
func TestRealProxyAfterAdoption(t *testing.T) {
	if os.Getenv("LINKERD_PROXY_BIN") == "" {
		t.Skip("LINKERD_PROXY_BIN does not name a linkerd2-proxy binary")
	}
	bin := chancery(t)
	if !isolate(t, bin) {
		return
	}
	api := apiserver.Start(t, "")
	newMesh(t, api, bin, "crds", serverIP).installCRDs()
	t.Run("default deny", func(t *testing.T) { newMesh(t, api, bin, "linkerd", serverIP).stayClosed() })
	t.Run("rotation", func(t *testing.T) { newMesh(t, api, bin, "rotating", serverIP).rotateUnderLoad() })
}

// stayClosed takes over a mesh that denies by default.
func (m *mesh) stayClosed() {
	m.install("deny")
	server := m.addReplica("never", servingPolicies)
	roots := m.publishedRoots(1)
	web := m.startProxy(m.inject("web", "web", roots), "LINKERD2_PROXY_INBOUND_PORTS=8080",
		"LINKERD2_PROXY_INBOUND_DEFAULT_POLICY=deny")
	m.serveBehind(web)
	alice := m.client("alice", roots, web)
	// The proxy starts closed too, so a change of its policy has to show that the server's is in effect.
	expectClosed := func(phase string) {
		m.kubectl("annotate", "--overwrite", "pod", "web", "config.linkerd.io/default-inbound-policy=all-authenticated")
		m.awaitStatus(alice, "/"+phase, http.StatusOK)
		m.kubectl("annotate", "pod", "web", "config.linkerd.io/default-inbound-policy-")
		m.awaitStatus(alice, "/"+phase, http.StatusForbidden)
		m.awaitStatus(fromClient.DialContext, "/"+phase, http.StatusForbidden)
	}
	expectClosed("adopted")
	m.install("")
	server.Kill()
	m.start(server)
	expectClosed("unreadable")
	m.install("all-unauthenticated")
	m.awaitStatus(fromClient.DialContext, "/opened", http.StatusOK)
}

// rotateUnderLoad replaces the root while one real proxy calls two others. Each call to the opaque port has a handshake
// of its own.
func (m *mesh) rotateUnderLoad() {
	m.install("deny")
	m.proxyEnv = []string{"LINKERD2_PROXY_IDENTITY_MIN_REFRESH=1s", "LINKERD2_PROXY_IDENTITY_MAX_REFRESH=3s"}
	m.addReplica("never", strings.ReplaceAll(quickRotations, "10s", "20s")+"\npolicy: {clusters: [{name: Kubernetes}]}")
	m.apply(cartServers)
	m.permit("web")
	old := m.publishedRoots(1)
	probe := m.standIn(m.inject("probe", "probe", old))
	m.awaitService(probe.workload, cartIP, "cart")
	m.startCartAndWeb(old)
	m.awaitCart(80, cartPods[0]+" "+m.name(m.app, "web"), cartPods[1]+" "+m.name(m.app, "web"))
	m.awaitCart(greeterPort, cartPods...)

	ctx, stop := context.WithCancel(m.Context())
	defer stop()
	calls := 0
	result := make(chan []string, 1)
	go func() {
		var lost []string
		for pace := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-pace {
			port := []int{80, greeterPort}[calls%2]
			calls++
			if answer, err := callCart(port); err != nil || !strings.HasPrefix(answer, "192.") {
				lost = append(lost, fmt.Sprintf("%s port %d: %q, %v", time.Now().UTC(), port, answer, err))
			}
		}
		result <- lost
	}()
	m.rotateWithoutRestarts(probe)
	next := m.publishedRoots(1)
	if next == old {
		m.Fatal("the published root is still the old one")
	}
	time.Sleep(21 * time.Second) // until every certificate from before the end has expired

	// A client with only the new root reaches a proxy with only the old one.
	cart := &realProxy{proxy: &proxy{workload: &workload{name: m.name(m.app, "cart")}}}
	c := must(m.client("web", next, cart, transportProtocol)(ctx, "tcp", fmt.Sprint(cartPods[0], ":", inboundPort)))
	defer c.Close()
	c.SetDeadline(time.Now().Add(timeout))
	must(c.Write(transportHeader(greeterPort)))
	if greeting, err := io.ReadAll(c); string(greeting) != cartPods[0] {
		m.Errorf("with the new root: %q and %v", greeting, err)
	}

	stop()
	lost := <-result
	m.Logf("%d of %d calls were lost", len(lost), calls)
	if len(lost) > 0 || calls == 0 {
		m.Error(strings.Join(lost[:min(len(lost), 20)], "\n"))
	}
	m.permit("nobody") // the proxies still follow the server
	m.awaitCart(80, "403")
}
