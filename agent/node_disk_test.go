//go:build !noclientset

package agent_test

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
	s.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q, state: {sqlite: state.db},
  auditLog: audit.jsonl,
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
		s.Listen, s.Metrics, s.API.Issuer, s.API.AdminKubeconfig))
	s.Admin("authority", "init")
	s.StartServer()
	s.Write("token", must(s.API.PodToken(t.Context(), s.Pod("agent", "agent", "a"))))
	free := durable.Inject(s.Dir, func(durable.Step, func(int) error) error { return syscall.ENOSPC })
	defer free()
	defer s.StartAgent("node: {stateDir: state}")()
	s.SVID(s.Pod("web", "web", "a"))
	s.Says("status", "agent.disk", "agent of node k/a")
	s.Says("why default/web", "the agent cannot store its state")
	free()
	s.Says("status", "No problems found")
}
