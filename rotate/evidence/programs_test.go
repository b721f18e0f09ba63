package evidence_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// phaseVersion is the document version with which the phase of each test begins.
const phaseVersion = 2

var (
	// upToDate has the generation that the goals of these tests demand, so only its programs can hold a rotation.
	upToDate     = testAgent{number: 1, generation: 2}
	nobodyListed = consumerCounts{behind: 0, settled: 0}
)

// withProgram adds a program with the name "listener" to a report.
func withProgram(m *chanceryv1.ConsumersState, p *chanceryv1.ReportedProgram) *chanceryv1.ConsumersState {
	p.Name = "listener"
	p.Why = "fails"
	m.Programs = append(m.Programs, p)
	return m
}

func TestProgramIsUntestedUntilItPassesOrFails(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		s := r.openAgent(upToDate.number)
		for _, c := range []struct {
			program  *chanceryv1.ReportedProgram
			untested int
		}{
			{program: &chanceryv1.ReportedProgram{Untested: true}, untested: 1},
			{program: &chanceryv1.ReportedProgram{Untested: true, Failure: syncwire.FailedProbe}, untested: 0},
			{program: &chanceryv1.ReportedProgram{Stuck: true}, untested: 0},
		} {
			r.report(s, withProgram(reportOf(upToDate), c.program))
			sleep(time.Minute)
			if got := r.Programs.Untested(); len(got) != c.untested {
				t.Errorf("%v: %q", c.program, got)
			}
		}
	})
}

func TestWhichRotationsProgramsHold(t *testing.T) {
	untested := &chanceryv1.ReportedProgram{Untested: true, Failure: syncwire.FailedProbe}
	stuck := &chanceryv1.ReportedProgram{Stuck: true, Issuer: unhex(oldIssuer), Failure: syncwire.FailedRenewal}
	old := []string{oldIssuer}
	for name, c := range map[string]struct {
		program *chanceryv1.ReportedProgram
		goal    document.Goal
		holds   bool
	}{
		"a failed probe":               {program: untested, goal: document.Goal{Generation: 2, Planned: true}, holds: true},
		"a failed probe, compromise":   {program: untested, goal: document.Goal{Generation: 2, Live: true, Compromised: true}, holds: false},
		"a failed probe, reissue":      {program: untested, goal: document.Goal{Leave: old, Live: true, Planned: true}, holds: false},
		"an old certificate":           {program: stuck, goal: document.Goal{Leave: old, Live: true, Planned: true}, holds: true},
		"an old certificate, issuer":   {program: stuck, goal: document.Goal{Leave: old, Planned: true}, holds: false},
		"an old certificate, deadline": {program: stuck, goal: document.Goal{Leave: old, Live: true}, holds: false},
		"another issuer's certificate": {program: stuck, goal: document.Goal{Leave: []string{newIssuer}, Live: true, Planned: true}, holds: false},
	} {
		t.Run(name, func(t *testing.T) {
			withReplicas(t, func(w *replicaSet) {
				r := w.start("a")
				s := r.openAgent(upToDate.number)
				r.report(s, withProgram(reportOf(upToDate), c.program))
				r.acknowledge(phaseVersion, c.goal)
				sleep(time.Minute)
				if failures := r.Programs.Failures(); len(failures) != 1 || !strings.HasPrefix(failures[0].String(), "listener fails (") {
					t.Errorf("the failures are %v", failures)
				}
				if !c.holds {
					r.expect("at first", nobodyListed)
					return
				}
				sleep(3 * time.Hour)
				r.expectHeld("after every certificate has expired", identityOf(upToDate.number), "listener: needs action: fails")
				r.report(s, reportOf(upToDate))
				sleep(time.Minute)
				r.expect("once it is corrected", nobodyListed)
			})
		})
	}
}

func TestTheRecordHasTheNewestFailureOfAProgramThatWorked(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		failing := func(n int, age time.Duration) *chanceryv1.ConsumersState {
			return withProgram(reportOf(testAgent{number: n, generation: 2}), &chanceryv1.ReportedProgram{
				Failure: syncwire.FailedHandshake, FailingFor: durationpb.New(age),
			})
		}
		r.acknowledge(phaseVersion, document.Goal{Leave: []string{oldIssuer}, Shown: true}) // a canary, whose scans are slow
		newer := r.openAgent(2)
		r.report(r.openAgent(1), failing(1, time.Hour))
		r.report(newer, failing(2, time.Minute))
		r.report(r.openAgent(3), withProgram(reportOf(testAgent{number: 3, generation: 2}), &chanceryv1.ReportedProgram{Failure: syncwire.Expired}))
		want := fmt.Sprint(time.Now().Add(-time.Minute).Unix(), " listener fails (agent ", identityOf(2))
		sleep(3 * time.Second)
		if got := r.stored().Failure; !strings.HasPrefix(got, want) {
			t.Errorf("got %q; want %q", got, want)
		}
		r.report(newer, reportOf(testAgent{number: 2, generation: 2}))
		sleep(3 * time.Second)
		if got := r.stored().Failure; !strings.Contains(got, identityOf(1)) {
			t.Errorf("after the newer failure has ended: %q", got)
		}
	})
}

func TestConsumersThatAreMerelyDeliveredTo(t *testing.T) {
	for _, await := range []bool{false, true} {
		withReplicas(t, func(w *replicaSet) {
			r := w.start("a", func(c *evidence.Config) { c.AwaitDelivered = await })
			m := reportOf(upToDate)
			for _, a := range []string{syncwire.Proven, syncwire.Acknowledged, syncwire.Acknowledged, syncwire.Delivered} {
				m.Details = append(m.Details, &chanceryv1.ReportedConsumer{Name: a, Generation: 2, Connected: true, Assurance: a})
			}
			r.report(r.openAgent(upToDate.number), m)
			proven, acknowledged, delivered, omitted := r.Programs.Assurance(time.Now(), 10)
			if proven != 1 || acknowledged != 2 || len(delivered) != 1 || delivered[0].Process != "delivered" || omitted != 0 {
				t.Errorf("%d proven, %d acknowledged, delivered to %v and %d more", proven, acknowledged, delivered, omitted)
			}
			r.acknowledge(phaseVersion, document.Goal{Generation: 2, Live: true, Planned: true, Switching: true})
			sleep(time.Minute)
			if await {
				r.expectHeld("with the setting", identityOf(upToDate.number), "delivered: needs action")
			} else {
				r.expect("by default", nobodyListed)
			}
		})
	}
}

func TestConsumersCountBeyondThoseThatAreKeptByName(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		m := reportOf(upToDate)
		for range 10 {
			for _, a := range []string{syncwire.Proven, syncwire.Acknowledged, syncwire.Delivered} {
				m.Details = append(m.Details, &chanceryv1.ReportedConsumer{Name: a, Generation: 2, Connected: true, Assurance: a})
			}
		}
		r.report(r.openAgent(upToDate.number), m)
		proven, acknowledged, delivered, omitted := r.Programs.Assurance(time.Now(), 100)
		if proven != 10 || acknowledged != 10 || len(delivered)+omitted != 10 || omitted == 0 {
			t.Errorf("%d proven, %d acknowledged, delivered to %d and %d more", proven, acknowledged, len(delivered), omitted)
		}
	})
}

func TestAWriterWhoseReloadFailsIsUnconfirmed(t *testing.T) {
	const failure = "rejected x509: exit status 1"
	for name, c := range map[string]struct {
		generation uint64
		why        string
		recent     bool
		want       string
	}{
		"it has reloaded":       {generation: 2, want: "acknowledged"},
		"it is one update late": {generation: 1, why: "has not acknowledged the latest roots", want: "acknowledged"},
		"it has just connected": {why: "has not acknowledged the latest roots", recent: true, want: "acknowledged"},
		"its reload fails":      {why: failure, want: "delivered: " + failure},
	} {
		withReplicas(t, func(w *replicaSet) {
			r := w.start("a")
			r.report(r.openAgent(upToDate.number), followed(&chanceryv1.ReportedConsumer{
				Name: "writer", Connected: true, WritesFiles: new(true), Assurance: syncwire.Acknowledged,
				Generation: c.generation, Why: c.why, Recent: c.recent,
			}))
			if all := r.Programs.Assurances(func(evidence.Laggard) bool { return true }); len(all) != 1 || all[0].Why != c.want {
				t.Errorf("%s: got %v, want %q", name, all, c.want)
			}
			_, confirmed, unconfirmed, _ := r.Programs.Assurance(time.Now(), 10)
			if confirmed+len(unconfirmed) != 1 || (confirmed == 0) != (c.why == failure) {
				t.Errorf("%s: %d confirmed, and %v unconfirmed", name, confirmed, unconfirmed)
			}
			if r.Programs.HasUnconfirmedFiles(time.Now()) {
				t.Errorf("%s: it counts as a program that polls its files", name)
			}
		})
	}
}
