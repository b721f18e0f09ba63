package evidence_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
)

const notReloaded = syncwire.Delivered + ": its writer reloads no program"

// withFiles returns the report of agent 1, whose unconfirmed files have an SVID of the first issuer.
func withFiles(issuers ...string) *chanceryv1.ConsumersState {
	m := reportOf(testAgent{number: 1, generation: 2}, issuers...)
	m.Details = []*chanceryv1.ReportedConsumer{{
		Name: "a writer", Generation: 2, Connected: true, Assurance: notReloaded, WritesFiles: new(true),
		Issuers: [][]byte{unhex(issuers[0])},
	}}
	return m
}

func (r *replica) expectFiles(when, want string) {
	r.t.Helper()
	sleep(30 * time.Second)
	if got := r.stored().Files; got != want {
		r.t.Errorf("%s: the files are %q; want %q", when, got, want)
	}
}

func TestWhichConsumersHaveUnconfirmedFiles(t *testing.T) {
	type consumer = chanceryv1.ReportedConsumer
	for c, want := range map[*consumer]bool{
		{Assurance: notReloaded, WritesFiles: new(true)}:                                 true,
		{Assurance: unread, WritesFiles: new(true)}:                                      true,
		{Assurance: syncwire.Acknowledged, WritesFiles: new(true)}:                       false,
		{Assurance: syncwire.ProvenWithControl, WritesFiles: new(true)}:                  false,
		{Assurance: syncwire.Delivered, WritesFiles: new(false), Name: "sds files in x"}: false,
	} {
		withReplicas(t, func(w *replicaSet) {
			r := w.start("a")
			r.acknowledge(0, document.Goal{})
			s := r.openAgent(1)
			for _, others := range []int{0, 10} { // the ledger keeps only five by name
				m := reportOf(testAgent{number: 1, generation: 2}, oldIssuer)
				m.Details = append(slices.Repeat([]*consumer{{Assurance: syncwire.Delivered}}, others), c)
				r.report(s, m)
				if got := r.Programs.HasUnconfirmedFiles(time.Now()); got != want {
					t.Errorf("%v, after %d others: got %t", c, others, got)
				}
			}
		})
	}
}

func TestFilesFollowTheirAgentToAnotherReplica(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		a := w.start("a")
		b := w.start("b")
		s := a.openAgent(1)
		a.report(s, withFiles(oldIssuer))
		a.acknowledge(5, leaveOldIssuer)
		b.acknowledge(5, leaveOldIssuer)
		a.expectFiles("with an old SVID", "old pending present")
		b.expectFiles("without consumers", "none")
		s.Close()
		a.expectFiles("while the agent is away", "pending present")
		s = b.openAgent(1)
		b.report(s, withFiles(newIssuer, oldIssuer))
		b.expectFiles("while only another consumer lags", "present")
		b.report(s, withFiles(newIssuer))
		a.expectFiles("once another replica has settled the agent", "none")
		b.expectFiles("at that replica", "present")
	})
}

func TestFilesOutlastARestartOfTheReplica(t *testing.T) {
	for before, want := range map[string]string{oldIssuer: "pending present", newIssuer: "present", "": "none"} {
		eachRestart(t, func(r *replica, restart func() *replica) {
			r.acknowledge(5, leaveOldIssuer)
			m := reportOf(testAgent{number: 1, generation: 2}, newIssuer)
			if before != "" {
				m = withFiles(before)
			}
			r.Recorder.ToAgent(identityOf(1), agentID(1), leaf(oldIssuer, 2, time.Hour))
			sleep(time.Minute)
			r.report(r.openAgent(1), m)
			sleep(30 * time.Second)
			r = restart()
			r.acknowledge(5, leaveOldIssuer)
			r.expectFiles("before the agent returns", want)
			r.report(r.openAgent(1), reportOf(testAgent{number: 1, generation: 2}, newIssuer))
			r.expectFiles("when it has returned without files", "none")
		})
	}
}

func TestFilesThatLackNewRoots(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.acknowledge(5, trustNewBundle)
		s := r.openAgent(1)
		for generation, want := range []string{"pending present", "old pending present", "present"} {
			m := withFiles(oldIssuer)
			m.Generation = uint64(generation) // 0 for a writer that has just started
			m.Details[0].Generation = m.Generation
			r.report(s, m)
			r.expectFiles(fmt.Sprint("with generation ", generation), want)
		}
		if all, omitted := r.Programs.UnconfirmedFiles(time.Now(), 5); len(all) != 1 || all[0].Process != "a writer" || omitted != 0 {
			t.Errorf("the files are %+v and %d more", all, omitted)
		}
	})
}
