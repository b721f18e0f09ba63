//go:build !noclientset

package agent_test

import (
	"fmt"
	"log/slog"
	"os"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/test/apiserver"
)

func TestAMistypedAnnotationIsAWarningThatHidesNoFailure(t *testing.T) {
	s := newNodeSite(t)
	s.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q,
  state: {sqlite: state.db}, auditLog: audit.jsonl, profile: {keyTypes: [p256]},
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
		s.Listen, s.Metrics, s.API.Issuer, s.API.AdminKubeconfig))
	s.Admin("authority", "init")
	s.StartServer()
	token := must(s.API.PodToken(t.Context(), s.Pod("agent", "agent", "a")))
	s.Write("token", token)
	s.StartAgent("node: {stateDir: state}")
	annotate := func(name, key, value string) string {
		p := apiserver.NewPod(name, "web", "a")
		p.Annotations = map[string]string{"chancery.dev/" + key: value}
		return must(s.API.PodToken(t.Context(), must(s.API.CreatePod(t.Context(), p))))
	}
	annotate("valid", "svid-ttl", "5m")
	s.reports("status", 0, `\ANo problems found`, `^agents +1 connected.*; release devel$`)

	annotate("a-key", "key-type", "rsa")
	sidecarToken := annotate("a-ttl", "svid-ttl", "1day")
	s.reports("status", 2, `^warning +pod.annotation +2 pods .*pod default/a-key: the key type rsa is not in`,
		`pod default/a-ttl: the annotation chancery.dev/svid-ttl is "1day"`, `^agents .*CRLs; release`)

	t.Log("the pod's sidecar agent is refused too")
	s.Write("sidecar/token", sidecarToken)
	s.Write("sidecar/roots.pem", string(must(os.ReadFile(s.Dir+"/roots.pem"))))
	s.Write("sidecar/agent.yaml", fmt.Sprintf(`{server: %q, serverRoots: roots.pem, tokenFile: token,
  socket: a.sock, metrics: "127.0.0.1:0", identity: "spiffe://cluster.local/ns/default/sa/web"}`, s.Listen))
	settings := must(agent.Load(s.Dir+"/sidecar/agent.yaml", nil))
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		if err := agent.Run(t.Context(), settings, slog.New(slog.NewTextHandler(t.Output(), nil))); err != nil {
			t.Error(err)
		}
	})
	s.reports("status", 2, `^warning +pod.annotation +2 pods `, `^agents +2 connected.*CRLs; release`)

	t.Log("more such pods than a survey has queries precede a pod with a real failure")
	for i := range 8 {
		annotate(fmt.Sprint("b-", i), "svid-ttl", "1day")
	}
	s.reports("status", 2, `^warning +pod.annotation +10 pods `)
	s.Write("token", token[:len(token)-8]+"AAAAAAAA")
	s.Pod("new", "web", "a")
	s.reports("status", 3, `^critical +agent.failing .*node a: pod default/new has no SVID`,
		`^warning +pod.annotation +10 pods `, `1 FAILING`)
	s.Write("token", token)
	s.reports("status", 2, `\Awarning +pod.annotation +10 pods `)

	t.Log("status and why show the node agent's own finding")
	s.Write("token", "")
	s.reports("status", 2, `^warning +agent.reported +1 agent reported token.unusable: ".*is empty" \(node a\)$`)
	s.Says("why default/valid", "token.unusable", "is reported by the agent", "; release devel")
}
