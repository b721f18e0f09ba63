//go:build !noclientset

package agent_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/test/process"
)

// reports waits until the output of a command matches all patterns, and it exits with a code.
func (s *nodeSite) reports(command string, code int, patterns ...string) {
	s.Helper()
	process.Eventually(s, process.Timeout, fmt.Sprintf("%s reports %q", command, patterns), func() error {
		cmd := exec.Command(s.Binary, command, "-c", s.Dir+"/server.yaml")
		out, _ := cmd.CombinedOutput()
		matches := cmd.ProcessState.ExitCode() == code
		for _, p := range patterns {
			matches = matches && regexp.MustCompile("(?m)"+p).Match(out)
		}
		if !matches {
			return fmt.Errorf("exit code %d:\n%s", cmd.ProcessState.ExitCode(), out)
		}
		return nil
	})
}

// probed waits until a probe has a status and a body that matches a pattern.
func (s *nodeSite) probed(url string, status int, pattern string) {
	s.Helper()
	process.Eventually(s, process.Timeout, fmt.Sprintf("%s is %d %q", url, status, pattern), func() error {
		resp, err := http.Get(url)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); resp.StatusCode != status || !regexp.MustCompile(pattern).Match(body) {
			return fmt.Errorf("%s: %s", resp.Status, body)
		}
		return nil
	})
}

func TestStatusAndReadinessOfNodes(t *testing.T) {
	s := newNodeSite(t)
	newCA := func(dir string) (roots string) {
		s.Write(dir+"/.keep", "")
		s.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q,
  state: {sqlite: %s/state.db}, auditLog: %[3]s/audit.jsonl,
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
			s.Listen, s.Metrics, dir, s.API.Issuer, s.API.AdminKubeconfig))
		s.Admin("authority", "init")
		s.StartServer()
		return string(must(os.ReadFile(s.Dir + "/" + dir + "/roots.pem")))
	}
	s.Write("roots.pem", newCA("first"))
	token := must(s.API.PodToken(t.Context(), s.Pod("agent", "agent", "a")))
	s.Write("token", token)
	s.Pod("web", "web", "a")
	s.reports("status", 0, `\ANo findings so far`, `^unknown .*may be starting: node a$`)

	metrics := process.FreeAddr(t)
	readyz := "http://" + metrics + "/readyz"
	healthz := "http://" + metrics + "/healthz"
	s.Write("agent.yaml", fmt.Sprintf(`{server: %q, serverRoots: roots.pem, trustDomain: cluster.local,
  tokenFile: token, socket: s/a.sock, metrics: %q, node: {stateDir: state}}`, s.Listen, metrics))
	settings := must(agent.Load(s.Dir+"/agent.yaml", nil))
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		if err := agent.Serve(ctx, settings, slog.New(slog.NewTextHandler(t.Output(), nil))); err != nil {
			t.Error(err)
		}
	})
	s.probed(readyz, http.StatusOK, "")
	s.reports("status", 0, `\ANo problems found`, `^agents +1 connected, 1 with`, `^nodes +1 of 1 connected`)

	t.Log("a connected agent cannot get a new pod an SVID, while the old ones are valid")
	s.Write("token", token[:len(token)-8]+"AAAAAAAA")
	s.Pod("new", "web", "a")
	s.probed(readyz, http.StatusServiceUnavailable, "pod default/new has no valid SVID")
	s.reports("status", 3, `^critical +agent.failing .*node a: pod default/new has no SVID: .*refused`, `1 FAILING`)
	s.Write("token", token)
	s.probed(readyz, http.StatusOK, "")
	s.reports("status", 0, `\ANo problems found`)

	t.Log("a node has no agent")
	s.Pod("alone", "web", "b")
	s.reports("status", 0, `\ANo findings so far`, `^unknown .*: node b$`, `^nodes +1 of 2 connected`)
	full := process.Full() // the steps that wait for a grace period or a backoff
	if full {
		s.reports("status", 2, `^warning +node.no-agent +1 node with pods but no agent pod: node b$`)
	}

	t.Log("an outage of the server leaves the agent ready")
	s.Server.Kill()
	s.probed(readyz, http.StatusOK, "")

	t.Log("the agent rejects the certificate of another CA")
	roots := newCA("second")
	for _, command := range []string{"status", "doctor"} {
		s.reports(command, 3, `^critical +node.no-agent .*node a \(agent pod default/agent\)`,
			`^warning +agent.rejects-ca +1 host rejected the server's certificate: 127.0.0.1`)
	}
	s.probed(readyz, http.StatusServiceUnavailable, "the agent rejects the CA")
	s.probed(healthz, http.StatusOK, "")
	if !full {
		return
	}

	t.Log("with that CA's roots it still does not connect, because it has pinned the first CA")
	s.Write("roots.pem", roots)
	s.Pod("later", "web", "a")
	s.probed(readyz, http.StatusServiceUnavailable, "the server belongs to another CA")
	s.reports("status", 3, `^critical +node.no-agent `, `^warning +agent.rejects-ca +1 host rejected`, `^agents +0 conn`)
	s.probed(readyz, http.StatusServiceUnavailable, "the agent rejects the CA")
	s.probed(healthz, http.StatusOK, "")
}
