package controller

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
)

func TestThePlanCountsTheReadersOfFiles(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a b", nil)
		a := w.makeLeader("a")
		w.acknowledge("a", "b")
		a.m.config.Floor = 10 * time.Minute
		root := planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}
		expect := func(when string, q planner.Request, want bool) {
			t.Helper()
			waits := slices.ContainsFunc(a.m.Planner.Prospects.Prospect(q).Later, func(w wait.Wait) bool {
				return w.Phase == "reissue" && w.Gate == phases.GateReaders && w.Lasts >= 10*time.Minute
			})
			if waits != want {
				t.Errorf("%s: the plan has the wait: %t", when, waits)
			}
		}
		expect("without files", root, false)
		without := must(a.m.Planner.Plan(root)).Phases[3]

		a.m.config.Consumers = components{unconfirmedFiles: true}
		expect("with files that no record has yet", root, true)
		a.m.config.Consumers = nil
		n := w.records["b"]
		n.Evidence.Files = wait.FilesPresent
		w.records["b"] = n
		expect("with files at another replica", root, true)
		expect("an issuer", planner.Request{Kind: document.KindIssuer, Reason: document.ReasonRequested}, false)
		expect("a compromise", planner.Request{Kind: document.KindRoot, Reason: document.ReasonCompromised}, false)
		with := must(a.m.Planner.Plan(root)).Phases[3]
		if with.Least-without.Least != 10*time.Minute || with.Most-without.Most != 10*time.Minute {
			t.Errorf("reissue is %+v with files, and %+v without", with, without)
		}
	})
}

func TestThePlanNamesTheSourceOfItsWaitForReaders(t *testing.T) {
	m := newReplicaSet(t, "a", nil).all["a"].m
	m.config.Floor = 10 * time.Minute
	q := planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}
	for propagation, want := range map[time.Duration]string{
		time.Minute: "get 10 min to fetch them (rotation.readers)", time.Hour: "get 1 h to fetch them (the kubelet's delay)",
	} {
		m.config.Propagation = propagation
		if !slices.ContainsFunc(m.Planner.Prospects.Prospect(q).Later, func(w wait.Wait) bool { return strings.HasSuffix(w.Why, want) }) {
			t.Errorf("no %q in %v", want, m.Planner.Prospects.Prospect(q).Later)
		}
	}
}
