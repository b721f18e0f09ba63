package podauth

import (
	"fmt"
	"testing"
)

func TestInspectPodNamesZtunnelOnlyForAmbientPods(t *testing.T) {
	watched(t, func(w watching) {
		for name, want := range map[string]string{
			"web-0":   "[foo/agent] [foo/agent-1]",
			"ambient": "[foo/agent foo/ztunnel] [foo/agent-1 foo/ztunnel-1]",
		} {
			s := w.c.Inspector.InspectPod(w.Context(), "foo", name)
			if got := fmt.Sprint(s.NodeAgents, s.NodeAgentPods); got != want || s.Phase != "Running" {
				w.Errorf("%s: got %s, want %s: %+v", name, got, want, s)
			}
		}
	}, func(s *apiServer, c *Config) {
		c.NodeAgents = []string{"foo/agent", "foo/ztunnel"}
		ambient := podAs("ambient", "uid-1", "node-1", "web")
		ambient.Annotations = map[string]string{"ambient.istio.io/redirection": "enabled"}
		s.put(ambient)
		s.put(podAs("agent-1", "uid-2", "node-1", "agent"))
		s.put(podAs("ztunnel-1", "uid-3", "node-1", "ztunnel"))
	})
}
