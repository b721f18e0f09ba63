package cluster

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/test/process"
)

// exposed makes the servers reachable from outside the cluster, at nodePort.
const (
	exposed  = " --set server.externalService.type=NodePort,server.externalService.nodePort=30443"
	nodePort = "10.200.0.1:30443"
)

// joinMachine starts an agent that shares only its network with the node, and registers the test's own process with
// it. It returns the agent, and a function that makes a request to the pod web over mTLS.
func joinMachine(n *node) (agent *process.Process, request func()) {
	const id = "spiffe://cluster.local/billing"
	self, err := os.Executable()
	n.check(err)
	n.sh("admin registration create --machine vm1 --id /billing --selector path:" + self)
	token := n.sh("admin join-token create --name vm1 --server " + nodePort + " 2>/dev/null")
	binary := filepath.Join(n.images, n.sh("cd /images; ls chancery-*/chancery"))
	dir := n.TempDir()
	socket := filepath.Join(dir, "agent.sock")
	agent = process.Start(n, process.Config{Name: "machine", Path: "nsenter", Args: []string{
		"-t", strconv.Itoa(n.pid), "-n", binary, "agent", "--join", token, "--state-dir", dir, "--socket", socket,
	}})
	agent.WaitLog(n, timeout, "agent is serving")

	ctx, cancel := context.WithTimeout(n.Context(), timeout)
	defer cancel()
	source, err := workloadapi.NewX509Source(ctx, workloadapi.WithClientOptions(workloadapi.WithAddr("unix://"+socket)))
	n.check(err)
	n.Cleanup(func() { source.Close() })
	config := tlsconfig.MTLSClientConfig(source, source,
		tlsconfig.AuthorizeID(spiffeid.RequireFromString(webID)))
	client := &http.Client{
		Transport: &http.Transport{DialContext: n.dial, TLSClientConfig: config, DisableKeepAlives: true},
		Timeout:   timeout,
	}
	url := fmt.Sprintf("https://%s:8443", n.sh("kubectl -n demo get pod web -o jsonpath={.status.podIP}"))
	return agent, func() {
		n.Helper()
		resp, err := client.Get(url)
		n.check(err)
		defer resp.Body.Close()
		if got := resp.Header.Get("x-client"); resp.StatusCode != http.StatusOK || got != id {
			n.Fatalf("GET %s: %s, headers %v; want 200 for the client %s", url, resp.Status, resp.Header, id)
		}
	}
}
