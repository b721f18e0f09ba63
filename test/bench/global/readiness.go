package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	applicationPort = 17000
	// pollEvery is the pause between a client's requests, and so the resolution of the result.
	pollEvery = 5 * time.Millisecond
	// quiet lets the servers finish the previous change, and refill the budgets that pace their updates.
	quiet = time.Second
)

// client calls the probe through its proxy.
type client struct {
	name, url string
	envoy     *parts.Process
	took      []time.Duration
}

// await returns once a request succeeds, or once one fails.
func (c *client) await(ctx context.Context, success bool) {
	await(ctx, c.envoy, pollEvery, func() error {
		err := parts.Get(ctx, c.url)
		if success {
			return err
		}
		if err == nil {
			return errors.New("the pod is not ready, and still gets requests")
		}
		return nil
	})
}

// startProxy starts a workload's agent, and an Envoy with one listener.
func (f *fleet) startProxy(ctx context.Context, s *server, account, token string, listener ...string) *parts.Process {
	dir := filepath.Join(s.dir, account)
	write(dir, "token", token)
	config := write(dir, "agent.yaml", fmt.Sprintf(`{server: %q, serverRoots: ../roots.pem, tokenFile: token,
 identity: "spiffe://cluster.local/ns/%s/sa/%s", labels: {}, socket: agent.sock, metrics: "127.0.0.1:0"}`,
		s.listen, probeNamespace, account))
	socket := filepath.Join(dir, "agent.sock")
	bootstrap := filepath.Join(dir, "envoy.json")
	await(ctx, f.start(ctx, dir, f.binary, "agent", "-c", config), 50*time.Millisecond, func() error {
		_, err := os.Stat(socket)
		return err
	})
	parts.Must(f.command(ctx, append([]string{
		"proxy", "bootstrap", "--socket", socket, "--out", bootstrap, "--envoy-admin", "off", "--ready", "off",
	}, listener...)...))
	return f.start(ctx, dir, f.tools+"/envoy", "-c", bootstrap,
		"--disable-hot-restart", "--concurrency", "1", "-l", "warn")
}

func (f *fleet) measureReadiness(ctx context.Context) {
	go http.Serve(parts.Must(net.Listen("tcp", fmt.Sprint("127.0.0.1:", applicationPort))),
		http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.Contains(r.Header.Get("X-Forwarded-Client-Cert"), "/sa/client") {
				w.WriteHeader(http.StatusForbidden)
			}
		}))
	f.startProxy(ctx, f.servers[0], probeName, f.podToken(ctx, probeName),
		"--inbound", fmt.Sprintf("%s:%d=%d/http", probeIP, proxyPort, applicationPort))
	clients := []*client{{name: "local"}, {name: "remote"}}
	remote := parts.Must(f.tokens.Pod(probeNamespace, "client", "client", "node-0"))
	tokens := []string{f.podToken(ctx, "client"), remote.Token}
	for i, c := range clients {
		port := applicationPort + 1 + i
		c.url = fmt.Sprint("http://127.0.0.1:", port)
		c.envoy = f.startProxy(ctx, f.servers[i], "client", tokens[i],
			"--outbound", fmt.Sprintf("%d=%s/%s:80", port, probeNamespace, probeName))
	}
	for range *rounds + 1 {
		for _, ready := range []bool{true, false} {
			time.Sleep(quiet)
			began := time.Now()
			parts.Must(f.api.Client.DiscoveryV1().EndpointSlices(probeNamespace).Update(ctx,
				newSlice(probeNamespace, probeName, ready, probeIP), metav1.UpdateOptions{}))
			var all sync.WaitGroup
			for _, c := range clients {
				all.Go(func() {
					if c.await(ctx, ready); ready {
						c.took = append(c.took, time.Since(began))
					}
				})
			}
			all.Wait()
		}
	}
	for _, c := range clients {
		took := slices.Sorted(slices.Values(c.took[1:])) // the first round also waits for the proxies to start
		fmt.Printf("first-request client=%s median=%dms slowest=%dms\n", c.name, statistics.Median(took).Milliseconds(),
			took[len(took)-1].Milliseconds())
	}
}
