package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestDevPolicies checks that policy files in the directory of `chancery dev --policies DIR` take effect in Envoy.
func TestDevPolicies(t *testing.T) {
	t.Parallel()
	skipShort(t)
	Tool(t, "envoy")
	dir := SocketDir(t)
	policies := t.TempDir()
	dev := startDev(t, dir, "--policies", policies)
	socket := filepath.Join(dir, "agent.sock")
	f, err := readFetched(MustRun(t, "svid", "fetch", "--socket", socket, "-o", "json"))
	if err != nil {
		t.Fatal(err)
	}
	id := f.SVIDs[0].SPIFFEID
	account := id[strings.LastIndex(id, "/")+1:]
	inbound := StartServerEnvoy(t, EnvoyConfig{Name: "web", SDSSocket: socket, PeerURI: id, Upstream: StartEcho(t), Extensions: PolicyExtensions})
	inbound.WaitReady(t)
	client := StartClientEnvoy(t, EnvoyConfig{Name: "front", SDSSocket: socket, PeerURI: id, Upstream: inbound.Listen})
	client.WaitReady(t)
	m := &policyMesh{t: t, client: client}
	m.wait("nothing is denied while there is no policy", m.allowed)
	file := filepath.Join(policies, "deny.yaml")
	text := fmt.Sprintf("apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: deny}\nspec:\n  selector: {matchLabels: {app: %s}}\n  action: DENY\n  rules: [{from: [{source: {principals: [%q]}}]}]\n",
		account, strings.TrimPrefix(id, "spiffe://"))
	writeFile(t, file, text, 0o644)
	m.wait("a denial takes effect", m.denied)
	m.wait("the server says so", func() error {
		out, says, err := Run(t, "", "policy", "status", "-c", filepath.Join(dir, "server.yaml"))
		if err == nil && !strings.Contains(out, "AuthorizationPolicy dev/deny: accepted, 1 workload, applied by 1 of 1 connected workload ("+file+":1)") {
			err = fmt.Errorf("%s%s", out, says)
		}
		return err
	})
	writeFile(t, file, strings.Replace(text, "principals", "colours", 1), 0o644)
	m.wait("the server says that it is not valid any more", func() error {
		out, says, err := Run(t, "", "policy", "status", "-c", filepath.Join(dir, "server.yaml"))
		if err == nil || !strings.Contains(out, "INVALID, last valid version in effect") || !strings.Contains(out, "colours") {
			return fmt.Errorf("%v: %s%s", err, out, says)
		}
		return nil
	})
	if err := m.denied(); err != nil {
		t.Error(err)
	}
	dev.Kill()
	if err := m.denied(); err != nil {
		t.Errorf("dev is dead: %v", err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	startDev(t, dir, "--policies", policies)
	m.wait("nothing is denied once the policy is gone", m.allowed)
}
