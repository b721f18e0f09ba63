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

func withProgram(m *chanceryv1.ConsumersState, p *chanceryv1.ReportedProgram) *chanceryv1.ConsumersState {
	p.Name = "listener"
	p.Why = "fails"
	m.Programs = append(m.Programs, p)
	return m
}

func TestProgramIsUntestedUntilItPassesOrFails(t *testing.T) {
	inWorld(t, func(w *world) {
		r := w.start("a")
		s := r.open(1)
		for _, c := range []struct {
			program  *chanceryv1.ReportedProgram
			untested int
		}{
			{&chanceryv1.ReportedProgram{Untested: true}, 1},
			{&chanceryv1.ReportedProgram{Untested: true, Failure: syncwire.FailedProbe}, 0},
			{&chanceryv1.ReportedProgram{Stuck: true}, 0},
		} {
			r.report(s, withProgram(state(1, 2), c.program))
			sleep(time.Minute)
			if got := r.Untested(); len(got) != c.untested {
				t.Errorf("%v: %q", c.program, got)
			}
		}
	})
}

func TestWhichRotationsProgramsHold(t *testing.T) {
	untested := &chanceryv1.ReportedProgram{Untested: true, Failure: syncwire.FailedProbe}
	stuck := &chanceryv1.ReportedProgram{Stuck: true, Issuer: unhex(i1), Failure: syncwire.FailedRenewal}
	old := []string{i1}
	for name, c := range map[string]struct {
		program *chanceryv1.ReportedProgram
		goal    document.Goal
		holds   bool
	}{
		"a failed probe":               {untested, document.Goal{Generation: 2, Planned: true}, true},
		"a failed probe, compromise":   {untested, document.Goal{Generation: 2, Live: true, Compromised: true}, false},
		"a failed probe, reissue":      {untested, document.Goal{Leave: old, Live: true, Planned: true}, false},
		"an old certificate":           {stuck, document.Goal{Leave: old, Live: true, Planned: true}, true},
		"an old certificate, issuer":   {stuck, document.Goal{Leave: old, Planned: true}, false},
		"an old certificate, deadline": {stuck, document.Goal{Leave: old, Live: true}, false},
		"another issuer's certificate": {stuck, document.Goal{Leave: []string{i2}, Live: true, Planned: true}, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				r := w.start("a")
				s := r.open(1)
				r.report(s, withProgram(state(1, 2), c.program))
				r.acknowledge(2, c.goal)
				sleep(time.Minute)
				if failures := r.Failures(); len(failures) != 1 || !strings.HasPrefix(failures[0].String(), "listener fails (") {
					t.Errorf("the failures are %v", failures)
				}
				if !c.holds {
					r.expect("at first", 0, 0)
					return
				}
				sleep(3 * time.Hour)
				r.held("after every certificate has expired", nameOf(1), "listener: needs action: fails")
				r.report(s, state(1, 2))
				sleep(time.Minute)
				r.expect("once it is corrected", 0, 0)
			})
		})
	}
}

func TestTheRecordHasTheNewestFailureOfAProgramThatWorked(t *testing.T) {
	inWorld(t, func(w *world) {
		r := w.start("a")
		failing := func(n int, age time.Duration) *chanceryv1.ConsumersState {
			return withProgram(state(n, 2), &chanceryv1.ReportedProgram{
				Failure: syncwire.FailedHandshake, FailingFor: durationpb.New(age),
			})
		}
		r.acknowledge(2, document.Goal{Leave: []string{i1}, Shown: true}) // a canary, whose scans are slow
		newer := r.open(2)
		r.report(r.open(1), failing(1, time.Hour))
		r.report(newer, failing(2, time.Minute))
		r.report(r.open(3), withProgram(state(3, 2), &chanceryv1.ReportedProgram{Failure: syncwire.Expired}))
		want := fmt.Sprint(time.Now().Add(-time.Minute).Unix(), " listener fails (agent ", nameOf(2))
		sleep(3 * time.Second)
		if got := r.stored().Failure; !strings.HasPrefix(got, want) {
			t.Errorf("got %q; want %q", got, want)
		}
		r.report(newer, state(2, 2))
		sleep(3 * time.Second)
		if got := r.stored().Failure; !strings.Contains(got, nameOf(1)) {
			t.Errorf("after the newer failure has ended: %q", got)
		}
	})
}

func TestConsumersThatAreMerelyDeliveredTo(t *testing.T) {
	for _, await := range []bool{false, true} {
		inWorld(t, func(w *world) {
			r := w.start("a", func(c *evidence.Config) { c.AwaitDelivered = await })
			m := state(1, 2)
			for _, a := range []string{syncwire.Proven, syncwire.Acknowledged, syncwire.Acknowledged, syncwire.Delivered} {
				m.Details = append(m.Details, &chanceryv1.ReportedConsumer{Name: a, Generation: 2, Connected: true, Assurance: a})
			}
			r.report(r.open(1), m)
			proven, acknowledged, delivered, omitted := r.Assurance(time.Now(), 10)
			if proven != 1 || acknowledged != 2 || len(delivered) != 1 || delivered[0].Process != "delivered" || omitted != 0 {
				t.Errorf("%d proven, %d acknowledged, delivered to %v and %d more", proven, acknowledged, delivered, omitted)
			}
			r.acknowledge(2, document.Goal{Generation: 2, Live: true, Planned: true, Switching: true})
			sleep(time.Minute)
			if await {
				r.held("with the setting", nameOf(1), "delivered: needs action")
			} else {
				r.expect("by default", 0, 0)
			}
		})
	}
}

func TestConsumersCountBeyondThoseThatAreKeptByName(t *testing.T) {
	inWorld(t, func(w *world) {
		r := w.start("a")
		m := state(1, 2)
		for range 10 {
			for _, a := range []string{syncwire.Proven, syncwire.Acknowledged, syncwire.Delivered} {
				m.Details = append(m.Details, &chanceryv1.ReportedConsumer{Name: a, Generation: 2, Connected: true, Assurance: a})
			}
		}
		r.report(r.open(1), m)
		proven, acknowledged, delivered, omitted := r.Assurance(time.Now(), 100)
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
		"it has reloaded":       {2, "", false, "acknowledged"},
		"it is one update late": {1, "has not acknowledged the latest roots", false, "acknowledged"},
		"it has just connected": {0, "has not acknowledged the latest roots", true, "acknowledged"},
		"its reload fails":      {0, failure, false, "delivered: " + failure},
	} {
		inWorld(t, func(w *world) {
			r := w.start("a")
			r.report(r.open(1), followed(&chanceryv1.ReportedConsumer{
				Name: "writer", Connected: true, WritesFiles: new(true), Assurance: syncwire.Acknowledged,
				Generation: c.generation, Why: c.why, Recent: c.recent,
			}))
			if all := r.Assurances(func(evidence.Laggard) bool { return true }); len(all) != 1 || all[0].Why != c.want {
				t.Errorf("%s: got %v, want %q", name, all, c.want)
			}
			_, confirmed, unconfirmed, _ := r.Assurance(time.Now(), 10)
			if confirmed+len(unconfirmed) != 1 || (confirmed == 0) != (c.why == failure) {
				t.Errorf("%s: %d confirmed, and %v unconfirmed", name, confirmed, unconfirmed)
			}
			if r.HasUnconfirmedFiles(time.Now()) {
				t.Errorf("%s: it counts as a program that polls its files", name)
			}
		})
	}
}
