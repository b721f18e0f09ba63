package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// startBusyCA starts three replicas and some pods. Any error in their logs fails the test.
func startBusyCA(w *world.World, ttl string) *simulatedCA {
	w.EchoLog(func(line string) {
		if strings.Contains(line, "level=ERROR") {
			w.T.Error(line)
		}
	})
	m := newCA(w, "ca", 3, "jwt: {}", fmt.Sprintf("profile: {defaultTTL: %s, maxTTL: %[1]s}", ttl))
	m.create()
	m.startReplicas()
	for i := range 4 {
		m.startPod(fmt.Sprint("app-", i))
	}
	m.Within(time.Minute, m.podsWork, m.podsHaveCRLs)
	return m
}

func TestHealthyRotationsLogNoError(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := startBusyCA(w, "2m")
		finish := func() { m.Within(20*time.Minute, m.inPhase(""), m.podsWork) }
		rollBack := func() { m.Check(m.changeAt(2, controller.Change{What: "rollback"})) }
		for i, q := range []planner.Request{
			rotationOf(document.KindIssuer), rotationOf(document.KindRoot),
			{Kind: document.KindRoot, Reason: document.ReasonNow},
		} {
			m.Check(m.rotateAt(i, q))
			finish()
		}
		rollBack() // after the end
		finish()

		canary := rotationOf(document.KindRoot)
		canary.Partial = &document.Portion{Namespaces: []string{"foo"}}
		migration := migrationTo("canary.example", 0)
		migration.Kind = document.KindRoot
		migration.Migrate.Namespaces = []string{"foo"}
		for _, q := range []planner.Request{canary, migration} {
			m.Check(m.rotateAt(1, q))
			m.Within(20*time.Minute, m.inPhase(document.PhaseIssue))
			time.Sleep(90 * time.Second) // every SVID is renewed
			rollBack()
			finish()
		}
		migration.Migrate = migrationTo("mesh.example", phases.All).Migrate
		m.Check(m.rotateAt(0, migration))
		finish()
	})
}

func TestAgentsThatStopAfterTheirFirstSVIDExtendNoPhase(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := startBusyCA(w, "1h")
		m.pods[0].Stop() // holds the phase
		m.Check(m.rotateAt(0, rotationOf(document.KindRoot)))
		m.Within(time.Minute, m.inPhase(document.PhaseDistribute), m.waitsFor("app-0"))
		time.Sleep(10 * time.Second) // every replica has the new root
		for i := range 6 {
			job := m.NewPod(fmt.Sprint("job-", i), "foo/job")
			job.Workloads[0].Exit()
			job.Start()
			time.Sleep(time.Duration(i+1) * 100 * time.Millisecond)
			job.Kill()

			unreported := m.callAs(world.Cluster, "foo", "job")
			unreported.Agent = fmt.Appendf(nil, "agent %010d", i)
			must(m.request(unreported))
		}
		m.Check(m.inPhase(document.PhaseDistribute)())
		m.pods[0].Start()
		m.Within(5*time.Minute, m.inPhase(document.PhaseReissue))
	})
}
