package server

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
)

func TestAProgramThatPollsItsRootsIsAFindingOnlyAfterTheRotationsWait(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		const readers = 5 * time.Minute
		m := newCA(w, "ca", 1, "rotation: {readers: 5m}")
		m.create()
		m.startReplicas()
		stream := m.servers[0].distributor.Agents().Ledger().Recorder.Open("spiffe://cluster.local/ns/foo/sa/web", "192.0.2.1:1")
		report := func(why string) {
			m.Check(stream.Report(&chanceryv1.ConsumersState{
				Agent: []byte("agent 0123456789"), Generation: 1, Consumers: 1, Until: timestamppb.New(time.Now().Add(time.Hour)),
				Programs: []*chanceryv1.ReportedProgram{{Name: "nginx", Untested: true, Failure: syncwire.FailedProbe, Why: why}},
			}))
		}
		quiet := func() error {
			if all := m.findings(0, "program."); len(all) > 0 {
				return fmt.Errorf("the status has %q", all)
			}
			return nil
		}
		reported := func() error { return someLine(m.findings(0), "program.failing", "nginx") }
		m.Check(m.rotateAt(0, planner.Request{Kind: document.KindRoot, Reason: document.ReasonNow}))
		report(syncwire.RefusesNewChain + "unknown certificate authority")
		m.Within(time.Minute, m.inPhase(document.PhaseDistribute))
		end := time.Now().Add(readers + health.Grace("program.failing"))

		t.Log("any other failure has no grace")
		report("cannot be probed")
		m.Check(reported())

		report(syncwire.RefusesNewChain + "unknown certificate authority")
		m.Check(someLine(health.Pending(must(m.servers[0].examiner.healthState())), "nginx"))
		m.Throughout(end.Add(-5*time.Second), quiet)
		m.Within(10*time.Second, reported, m.inPhase(document.PhaseDistribute))
	})
}
