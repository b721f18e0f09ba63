package agenthealth

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/csrtest"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

type oneNode struct{ agentPod string }

func (n *oneNode) NodesNeedingAgents() ([]podauth.NodeWithPods, bool) {
	return []podauth.NodeWithPods{{Name: "a", AgentPod: n.agentPod}}, true
}

func (*oneNode) Running([]byte, string, string) (running, known bool) { return true, true }

func (*oneNode) NodeGivenUp(string) bool { return false }

func survey(t *testing.T, s *Service) *adminv1.SurveyAgentsResponse {
	r, err := s.SurveyAgents(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func withoutAgents() *Service {
	return New(Config{Agents: hub.New(hub.Config{}), Revocations: new(csrtest.Distributor)})
}

func TestAbsenceRestartsWithANewAgentPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withoutAgents()
		node := &oneNode{"x/first"}
		s.clusters["k"] = node
		absence := func() time.Duration { return survey(t, s).GetExpected()[0].GetAbsentFor().AsDuration() }
		absence()
		time.Sleep(time.Minute)
		if d := absence(); d != time.Minute {
			t.Errorf("absent for %s", d)
		}
		node.agentPod = "x/second"
		if d := absence(); d != 0 {
			t.Errorf("the new pod is absent for %s", d)
		}
	})
}

func TestRejectingHostsAreBoundedAndForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withoutAgents()
		for i := range 2 * maxRejectingHosts {
			s.CertificateRejected(fmt.Sprintf("10.0.%d.%d:1", i/256, i%256))
		}
		if n := len(survey(t, s).GetRejecting()); n != maxRejectingHosts {
			t.Errorf("%d hosts", n)
		}
		time.Sleep(rejectionMemory)
		s.CertificateRejected("10.0.0.1:2")
		time.Sleep(time.Second)
		if r := survey(t, s).GetRejecting(); len(r) != 1 || r[0].GetHost() != "10.0.0.1" || r[0].GetCount() != 2 {
			t.Errorf("got %v", r)
		}
	})
}

func TestARestartedServerExpectsAgentsForAWeek(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config := withoutAgents().config
		config.SeenFile = filepath.Join(t.TempDir(), "agents-seen")
		unreached := func() bool { return survey(t, New(config)).GetUnreached() }
		if unreached() {
			t.Error("a new server is in doubt")
		}
		config.recordAgents(time.Now())
		time.Sleep(expectedFor - time.Minute)
		if !unreached() {
			t.Error("a server that had agents within the week is not in doubt")
		}
		time.Sleep(time.Minute)
		if unreached() {
			t.Error("a server whose agents left a week ago is still in doubt")
		}
	})
}

// oneRecord is a ledger that has served the agent of one node.
type oneRecord struct{ Authority }

func (oneRecord) Document() *document.Document { return new(document.Document) }
func (oneRecord) AbsentAgents(*document.DomainState, time.Duration) []evidence.AbsentAgent {
	return nil
}
func (oneRecord) RecordedAgents() []evidence.AbsentAgent {
	return []evidence.AbsentAgent{{Origin: onNode}}
}

func TestARestartedReplicaBrieflyExpectsItsAgentsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withoutAgents()
		s.config.Records = oneRecord{}
		s.config.Authority = oneRecord{}
		s.config.Profile = pkitest.Must(ca.NewProfile("test", ca.ProfileConfig{}))
		for _, want := range [][]string{{"node k n1"}, nil} {
			survey := pkitest.Must(s.SurveyAgents(t.Context(), new(adminv1.SurveyAgentsRequest)))
			if got := collect.Map(survey.GetReturning(), (*adminv1.SurveyedAgent).GetKey); !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
			time.Sleep(restartTime)
		}
	})
}
