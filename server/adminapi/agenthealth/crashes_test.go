package agenthealth

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func (s *onePod) crash() {
	s.pod.Wait = &podwatch.Wait{Crash: &podwatch.Crash{
		Container: "chancery-proxy", Reason: "OOMKilled", ExitCode: 137, Restarts: 5, Until: time.Now().Unix() + 600,
	}}
}

func TestACrashCountsForAPodThatChanceryServes(t *testing.T) {
	for name, c := range map[string]struct {
		set         func(*onePod)
		want, later string
	}{
		"an injected proxy":  {func(s *onePod) { s.pod.Injected = true }, "CRASHING", ""},
		"a volume":           {func(s *onePod) { s.pod.Wait.Volumes = 1 }, "CRASHING", ""},
		"Linkerd's proxy":    {func(s *onePod) { s.call("linkerd", webID) }, "CURRENT CRASHING", "CURRENT"},
		"another CA's proxy": {func(s *onePod) { s.pod.Sidecar = true }, "", ""},
		"a revoked identity": {func(s *onePod) { s.pod.Injected, s.revoked = true, true }, "", ""},
		"a sidecar agent": {func(s *onePod) {
			stream := s.config.Ledger.Recorder.Open(webID, "")
			stream.From(evidence.Origin{Cluster: "k"})
			stream.InPod(webHash[:])
			pkitest.Must(0, stream.Report(&chanceryv1.ConsumersState{Agent: make([]byte, 16)}))
		}, "CRASHING", ""},
	} {
		inSite(t, func(s *onePod) {
			s.crash()
			c.set(s)
			s.expect(name, c.want)
			time.Sleep(10 * time.Minute)
			s.expect(name+", after its recovery", c.later)
		})
	}
}

func TestACrashCountsOnceAlsoIfAReplicaIsSilent(t *testing.T) {
	inSite(t, func(s *onePod) {
		s.crash()
		s.pod.Injected = true
		answer := func() *status.WorkloadsAnswer {
			return &status.WorkloadsAnswer{Survey: s.OfPod("k", "n1", "shop/web", webHash)}
		}
		all := status.CheckWorkloads([]*status.WorkloadsAnswer{answer(), answer()}, false).Findings
		if len(all) != 1 || all[0].ID != "proxy.crashing" || all[0].Subject != "1 pod" ||
			!strings.Contains(all[0].Problem, "pod shop/web (container chancery-proxy exited with 137 (OOMKilled)") {
			t.Errorf("the findings are %+v", all)
		}
		for _, h := range s.OfPod("k", "n1", "shop/other", [16]byte{1}).GetHolders() {
			if len(h.GetOthers()) > 0 {
				t.Errorf("another pod has %v", h)
			}
		}
	})
}
