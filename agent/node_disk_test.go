//go:build !noclientset

package agent

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/test/process"
)

func TestANodeAgentStartsAndDeliversOnAFullDisk(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
	s := newNodeSite(t)
	s.write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q, state: {sqlite: state.db},
  auditLog: audit.jsonl,
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
		s.listen, s.metrics, s.api.Issuer, s.api.AdminKubeconfig))
	s.admin("authority", "init")
	s.startServer()
	s.write("token", must(s.api.PodToken(t.Context(), s.pod("agent", "agent", "a"))))
	free := durable.Inject(s.dir, func(durable.Step, func(int) error) error { return syscall.ENOSPC })
	defer free()
	defer s.startAgent("node: {stateDir: state}")()
	s.svid(s.pod("web", "web", "a"))
	s.says("status", "agent.disk", "agent of node k/a")
	s.says("why default/web", "the agent cannot store its state")
	free()
	s.says("status", "No problems found")
}
