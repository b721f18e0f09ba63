package server

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// assess returns what `status` concludes from the agents of all replicas. It waits until they are connected, because an
// agent is absent for a few seconds after a server's restart, and for one at a random time in each half hour.
func (m *simulatedCA) assess() (in *status.Installation) {
	m.Within(10*time.Second, func() error {
		var answers []*status.Answer
		for i, s := range m.servers {
			m.Replicas[i].Do(func() {
				answers = append(answers, &status.Answer{
					State:  must(status.StateOf(must(s.report.Status("test")))),
					Agents: must(s.agentHealth.SurveyAgents(m.T.Context(), new(adminv1.SurveyAgentsRequest))),
				})
			})
		}
		if in = status.Assess(answers, nil); in.Agents.Connected != len(m.pods) {
			return fmt.Errorf("%d of %d agents are connected", in.Agents.Connected, len(m.pods))
		}
		return nil
	})
	return in
}

func (m *simulatedCA) agentsReportNothing() error {
	for _, f := range m.assess().Findings {
		if f.ID == "agent.reported" {
			return fmt.Errorf("%s %s", f.Subject, f.Problem)
		}
	}
	return nil
}

// agentsReportNothingUntil checks as often as agents do.
func (m *simulatedCA) agentsReportNothingUntil(end time.Time) {
	for ; time.Now().Before(end); time.Sleep(10 * time.Second) {
		m.Check(m.agentsReportNothing())
	}
}

func TestAStaleTokenIsReportedWithItsDeadline(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCluster(w, "ca", 1)
		m.configure("profile: {defaultTTL: 10m}")
		m.Config["clusters"] = strings.Replace(m.Config["clusters"], "{", "{maxRenewalAge: 30m, ", 1)
		m.create()
		m.startReplicas()
		m.startPod("web")
		pod := m.pods[0]
		refresh := func() { pod.Write("token", w.Token("foo/web", pod.Name)) }
		refresh()
		expiry := time.Now().Add(time.Hour)
		config := string(must(os.ReadFile(pod.Path("agent.yaml"))))
		pod.Write("agent.yaml", regexp.MustCompile(`tokenFile: "[^"]*"`).ReplaceAllString(config, "tokenFile: token"))
		pod.Start()
		m.agentsReportNothingUntil(expiry.Add(-7 * time.Minute))

		time.Sleep(time.Until(expiry.Add(-5 * time.Minute)))
		if m.agentsReportNothing() == nil {
			t.Error("there is no warning before the token expires")
		}
		time.Sleep(15 * time.Minute)
		all := m.assess().Findings
		if len(all) != 1 || all[0].Severity != health.Warning || !strings.Contains(all[0].Problem, "token.ending") {
			t.Fatal(all)
		}
		m.exports(0, "chancery_findings", "agent.reported/warning:1 unchecked/warning:0")
		_, stated, _ := strings.Cut(all[0].Problem, "fail from ")
		deadline := must(time.Parse(time.RFC3339, strings.TrimSuffix(stated, ")")))

		time.Sleep(time.Until(deadline))
		last := m.svid().Leaf().NotAfter
		time.Sleep(time.Until(last) - time.Second)
		renewedUntilThen := last.After(deadline)
		if !renewedUntilThen || !m.svid().Leaf().NotAfter.Equal(last) {
			t.Errorf("the deadline is %s, but the SVID of that time ends at %s, and the last at %s",
				deadline, last, m.svid().Leaf().NotAfter)
		}
		refresh()
		time.Sleep(3 * time.Minute)
		if in := m.assess(); len(in.Findings) > 0 || in.Agents.Connected != 1 {
			t.Errorf("after the repair: %+v", in)
		}
	})
}

func TestHealthyAgentsReportOnlyTheirRelease(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCluster(w, "ca", 2)
		m.create()
		m.run()
		m.roll()
		w.Check(m.rotateAt(0, rotationOf(document.KindRoot)))
		m.agentsReportNothingUntil(time.Now().Add(70 * time.Minute))
		if r := m.assess().Releases; r.Servers["devel"] != 2 || r.Agents["devel"] != len(m.pods) {
			t.Errorf("%+v", r)
		}
		m.exports(0, "chancery_build_info", runtime.Version()+"/devel:1")

		t.Log("a file that is being replaced is no finding, but one that stays empty is")
		pod := m.pods[0]
		for range 60 {
			pod.Write("roots.pem", "")
			time.Sleep(300 * time.Millisecond)
			pod.CopyRoots()
			time.Sleep(1400 * time.Millisecond)
			w.Check(m.agentsReportNothing())
		}
		pod.Write("roots.pem", "")
		time.Sleep(12 * time.Second)
		if err := m.agentsReportNothing(); !strings.Contains(fmt.Sprint(err), "1 agent reported roots.unusable") {
			t.Errorf("without roots: %v", err)
		}
		pod.CopyRoots()
		time.Sleep(12 * time.Second)
		w.Check(m.agentsReportNothing())
	})
}
