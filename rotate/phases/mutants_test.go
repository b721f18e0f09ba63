package phases

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// mutant is the production state machine with one defect, injected by changing its inputs or outputs.
type mutant struct {
	name  string
	rules rules
	model model
}

// without removes a gate from a phase, by adding an override to the input and deleting it from the output.
func without(p document.Phase, gate string) rules {
	return rules{
		input: func(d *document.Document, _ *Evidence, _ time.Time) {
			if r := domain(d).Rotation; r != nil && r.Phase == p {
				r.Overrides = append(r.Overrides, document.Override{Gate: gate, Phase: p, Time: time.Unix(1<<40, 0)})
			}
		},
		output: func(_, d *document.Document, _ time.Time) {
			for _, r := range rotations(domain(d)) {
				forged := len(r.Overrides)
				r.Overrides = slices.DeleteFunc(r.Overrides, func(o document.Override) bool { return o.Time.Unix() == 1<<40 })
				if forged != len(r.Overrides) && r.Since.Unix() >= 1<<40 {
					r.Since = r.Started
				}
			}
		},
	}
}

func rotations(s *document.DomainState) (all []*document.Rotation) {
	if s.Rotation != nil {
		all = append(all, s.Rotation)
	}
	for i := range s.Past {
		all = append(all, &s.Past[i].Rotation)
	}
	return all
}

// mutateRecords changes each status record before the state machine sees it.
func mutateRecords(f func(d *document.Document, n *statusrecord.Record, dead, vouches bool, now time.Time)) rules {
	return rules{input: func(d *document.Document, e *Evidence, now time.Time) {
		in := newPhaseInput(d, td, *e, now)
		changed := make([]statusrecord.Record, 0, servers)
		for _, n := range e.StatusRecords {
			dead := slices.ContainsFunc(d.Logs, func(l document.LogState) bool { return l.Replica == n.Replica && l.DeclaredDead != nil })
			vouches := in != nil && newPhaseReports(in).coversPhase(&n)
			n.Evidence.Behind = slices.Clone(n.Evidence.Behind)
			n.Evidence.Settled = slices.Clone(n.Evidence.Settled)
			f(d, &n, dead, vouches, now)
			changed = append(changed, n)
		}
		e.StatusRecords = changed
	}}
}

// mutateDeadReplicas changes the replicas in the input document, and restores them in the output.
func mutateDeadReplicas(f func(d *document.Document, e *Evidence)) rules {
	return rules{
		input: func(d *document.Document, e *Evidence, _ time.Time) {
			f(d, e)
		},
		output: func(before, d *document.Document, _ time.Time) { d.Logs = before.Clone().Logs },
	}
}

func backdateDeaths(d *document.Document) {
	for i := range d.Logs {
		if at := d.Logs[i].DeclaredDead; at != nil {
			old := at.Add(-time.Hour)
			d.Logs[i].DeclaredDead = &old
		}
	}
}

func mutants() []mutant {
	two := model{start: root(), consumer: eAndC, home: [numConsumers]uint8{0: 2}}
	client := model{start: root(), consumer: onlyC}
	reader := model{start: root(), consumer: onlyC, reader: true}
	dies := model{start: root(), consumer: eAndC, home: [numConsumers]uint8{2, 0, 2}, faults: 1, kinds: "die"}
	sleeps := model{start: root(), consumer: onlyC, faults: 1, kinds: "sleep"}
	taint := model{start: []string{"root compromised"}, consumer: onlyC, commands: []string{"abort", "rollback"}, maxCommands: 1}
	back := model{start: root(), consumer: onlyC, commands: []string{"rollback"}, maxCommands: 1}
	agent := model{start: root(), consumer: onlyE}
	quit := func(d *document.Document, now time.Time) { domain(d).EndRotation(document.OutcomeAborted, now) }
	return append([]mutant{
		{"distribute does not wait for consumers", without(document.PhaseDistribute, GateConsumers), two},
		{"distribute does not wait for replicas", without(document.PhaseDistribute, GateReplicas), reader},
		{"distribute does not wait for readers", without(document.PhaseDistribute, GateReaders), reader},
		{"distribute does not wait for stragglers", without(document.PhaseDistribute, GateStragglers), dies},
		{"activate does not wait for replicas", without(document.PhaseActivate, GateReplicas), agent},
		{"reissue does not wait for consumers", without(document.PhaseReissue, GateConsumers), client},
		{"reissue does not wait for stragglers", without(document.PhaseReissue, GateStragglers), dies},
		{"readers count from when the phase begins (D3)", rules{input: func(d *document.Document, _ *Evidence, _ time.Time) {
			if r := domain(d).Rotation; r != nil && r.Phase == document.PhaseDistribute {
				r.Spread = r.Since
			}
		}}, reader},
		{"a silent replica counts as having no lagging consumers (D1)", mutateRecords(func(d *document.Document, n *statusrecord.Record, _, vouches bool, _ time.Time) {
			if !vouches {
				n.Acknowledged = math.MaxUint64
				n.Evidence = statusrecord.Evidence{Goal: domain(d).Succession().Goal()}
			}
		}), client},
		{"sets about another phase count (D2)", mutateRecords(func(d *document.Document, n *statusrecord.Record, _, _ bool, _ time.Time) {
			n.Acknowledged = math.MaxUint64
			n.Evidence.Goal = domain(d).Succession().Goal()
		}), client},
		{"a dead replica's announced maximum NotAfter is ignored (D2)", rules{input: func(d *document.Document, e *Evidence, now time.Time) {
			backdateDeaths(d)
			mutateRecords(func(_ *document.Document, n *statusrecord.Record, _, _ bool, _ time.Time) {
				n.Evidence.MaxNotAfter = time.Time{}
			}).input(d, e, now)
		}, output: mutateDeadReplicas(nil).output}, dies},
		{"a replica that signs with a stale document is ignored (D4)", mutateDeadReplicas(func(d *document.Document, _ *Evidence) {
			backdateDeaths(d)
			if r := domain(d).Rotation; r != nil && r.Phase == document.PhaseReissue {
				r.NotBefore = time.Time{}
			}
		}), sleeps},
		{"a replica that is declared dead is forgotten (D4)",
			mutateDeadReplicas(func(d *document.Document, e *Evidence) {
				d.Logs = slices.DeleteFunc(d.Logs, func(l document.LogState) bool { return l.DeclaredDead != nil })
			}), dies},
		{"a dead replica's lagging consumers are ignored (D2)", mutateRecords(func(_ *document.Document, n *statusrecord.Record, dead, _ bool, _ time.Time) {
			if dead {
				n.Evidence.Behind = nil
			}
		}), dies},
		{"an unknown consumer counts as acknowledged (D1)", mutateRecords(func(_ *document.Document, n *statusrecord.Record, _, _ bool, _ time.Time) {
			n.Evidence.Lost = time.Time{}
		}), dies},
		{"a force-deleted pod counts as terminated (D1)", rules{trustsDeletion: true}, model{start: root(), consumer: onlyC, faults: 1, kinds: "delete"}},
		{"a clean restart forgets its consumers (D1)", rules{emptySnapshot: true}, model{start: root(), consumer: onlyC, faults: 1, kinds: "stop"}},
		{"a server settles on evidence from an earlier phase (D2)", rules{settles: true}, client},
		{"a consumer stops counting before its certificate expires (D1)", mutateRecords(func(_ *document.Document, n *statusrecord.Record, _, _ bool, now time.Time) {
			n.Evidence.Behind = slices.DeleteFunc(n.Evidence.Behind, func(b statusrecord.Behind) bool { return b.Until.Before(now.Add(90 * time.Second)) })
		}), client},
		{"the successor signs as soon as it is made", rules{output: func(_, d *document.Document, now time.Time) {
			s := domain(d)
			if r := s.Rotation; r != nil && r.Phase == document.PhaseDistribute {
				s.Authorities.Activate(document.KindRoot, r.ToRoot, now)
				s.Authorities.Activate(document.KindIssuer, r.ToIssuer, now)
				r.Phase = document.PhaseActivate
				r.Version = d.Version
			}
		}}, two},
		{"the predecessor's root leaves when the successor signs", rules{output: func(before, d *document.Document, _ time.Time) {
			if r := domain(d).Rotation; r != nil && r.Phase == document.PhaseActivate && domain(before).Rotation.Phase == document.PhaseDistribute {
				domain(d).DropRoot(r.FromRoot)
			}
		}}, client},
		{"abort leaves a tainted authority to sign (D6)", rules{abort: func(d *document.Document, now time.Time) error { quit(d, now); return nil }}, taint},
		{"rollback makes a tainted authority sign again (D6)", rules{back: func(d *document.Document, now time.Time) error {
			s := domain(d)
			if p := s.Rotation.Phase; p != document.PhaseActivate && p != document.PhaseReissue {
				return Rollback(d, td, "admin", now)
			}
			return withoutTaints(d, func() error { return Rollback(d, td, "admin", now) })
		}}, taint},
		{"rollback does not replace what the successor signed", rules{back: func(d *document.Document, now time.Time) error {
			if err := Rollback(d, td, "admin", now); err != nil || domain(d).Rotation == nil {
				return err
			}
			s := domain(d)
			s.DropRoot(s.Rotation.FromRoot)
			s.Rotation.Phase = document.PhaseRetire
			s.Rotation.Generation = s.Generation
			return nil
		}}, back},
		{"rollback of a phase that has gone too far", rules{back: func(d *document.Document, now time.Time) error {
			s := domain(d)
			if r := s.Rotation; r.Phase == document.PhaseRetire {
				s.Generation++
				s.Authorities = []document.Authority{authority(document.KindRoot, "R1", "", document.StateActive), authority(document.KindIssuer, "I1", "R1", document.StateActive)}
				r.Phase = document.PhaseActivate
				r.Version = d.Version
				r.Back = true
				r.FromRoot = "R2"
				r.ToRoot = "R1"
				r.FromIssuer = "I2"
				r.ToIssuer = "I1"
				return nil
			}
			return Rollback(d, td, "admin", now)
		}}, back},
		{"abort when the successor signs already", rules{abort: func(d *document.Document, now time.Time) error {
			s := domain(d)
			if r := s.Rotation; r.Phase == document.PhaseReissue {
				s.Authorities.Activate(document.KindRoot, r.FromRoot, now)
				s.Authorities.Activate(document.KindIssuer, r.FromIssuer, now)
				s.DropRoot(r.ToRoot)
				quit(d, now)
				return nil
			}
			return Abort(d, td, "admin", now)
		}}, model{start: root(), consumer: onlyC, commands: []string{"abort"}, maxCommands: 1}},
		{"a phase's version moves with the document: no acknowledgement is ever enough", rules{input: func(d *document.Document, _ *Evidence, _ time.Time) {
			if r := domain(d).Rotation; r != nil {
				r.Version = d.Version
			}
		}}, client},
	}, migrationMutants()...)
}

// migrationMutants have defects in the steps that are specific to migrations.
func migrationMutants() []mutant {
	only2 := [numConsumers]uint8{2, 2, 2}
	client := model{start: []string{"migrate 0"}, consumer: onlyC, home: only2, commands: []string{"issue c", "issue 100"}, maxCommands: 1}
	agent := model{start: []string{"migrate 100"}, consumer: onlyE, home: only2}
	both := model{start: []string{"migrate 100"}, consumer: eAndC, home: only2}
	back := model{start: []string{"migrate 0"}, consumer: onlyC, home: only2, commands: []string{"issue c", "rollback", "abort"}, maxCommands: 2}
	sleeps := model{start: []string{"migrate 0"}, consumer: onlyC, commands: []string{"issue 100"}, faults: 1, kinds: "sleep"}
	dies := model{start: []string{"migrate 100"}, consumer: onlyC, home: only2, commands: []string{"rollback"}, maxCommands: 1, faults: 1, kinds: "die"}
	in := func(d *document.Document, p document.Phase) *document.Rotation {
		if r := domain(d).Rotation; r != nil && r.Phase == p {
			return r
		}
		return nil
	}
	return []mutant{
		{"migration: both sign before all consumers trust both",
			rules{output: func(_, d *document.Document, _ time.Time) {
				if r := in(d, document.PhaseDistribute); r != nil {
					r.Phase = document.PhaseIssue
					r.Version = d.Version
					r.Generation = 0
				}
			}}, both},
		{"migration: distribute does not wait for consumers", without(document.PhaseDistribute, GateConsumers), both},
		{"migration: phase issue ends before the share is whole", rules{input: func(d *document.Document, _ *Evidence, _ time.Time) {
			if r := in(d, document.PhaseIssue); r != nil {
				r.Migration.Share = All
			}
		}, output: func(before, d *document.Document, _ time.Time) {
			if r := domain(d).Rotation; r != nil && domain(before).Rotation.Migration != nil {
				r.Migration.Share = domain(before).Rotation.Migration.Share
			}
		}}, client},
		{"migration: phase issue never ends", rules{input: func(d *document.Document, _ *Evidence, _ time.Time) {
			if r := in(d, document.PhaseIssue); r != nil {
				r.Migration.Share = 0
			}
		}}, client},
		{"migration: the CA is renamed once the new domain signs", rules{output: func(_, d *document.Document, _ time.Time) {
			if r := in(d, document.PhaseActivate); r != nil {
				domain(d).Domain = r.Migration.To
			}
		}}, agent},
		{"migration: the CA is renamed in reissue", rules{output: func(_, d *document.Document, _ time.Time) {
			if in(d, document.PhaseReissue) != nil {
				domain(d).Become(td, newTD)
			}
		}}, agent},
		{"migration: the CA keeps its name at the end", rules{output: func(_, d *document.Document, _ time.Time) {
			if in(d, document.PhaseRetire) != nil {
				domain(d).Domain = ""
				domain(d).Former = nil
			}
		}}, agent},
		{"migration: the CA is renamed at the end of a rollback", rules{output: func(_, d *document.Document, _ time.Time) {
			if r := in(d, document.PhaseRetire); r != nil && r.Back {
				domain(d).Become(td, newTD)
			}
		}}, back},
		{"migration: the old root leaves once the share is whole", rules{output: func(before, d *document.Document, _ time.Time) {
			if r := in(d, document.PhaseActivate); r != nil && in(before, document.PhaseIssue) != nil {
				domain(d).DropRoot(r.FromRoot)
			}
		}}, client},
		{"migration: reissue does not wait for consumers", without(document.PhaseReissue, GateConsumers), client},
		{"migration: abort when the new domain is issued already", rules{abort: func(d *document.Document, now time.Time) error {
			s := domain(d)
			if r := in(d, document.PhaseIssue); r != nil {
				s.DropRoot(r.ToRoot)
				s.EndRotation(document.OutcomeAborted, now)
				return nil
			}
			return Abort(d, td, "admin", now)
		}}, back},
		{"migration: a rollback does not replace what the new domain had", rules{back: func(d *document.Document, now time.Time) error {
			issued := in(d, document.PhaseIssue) != nil
			if err := Rollback(d, td, "admin", now); err != nil || !issued {
				return err
			}
			s := domain(d)
			s.DropRoot(s.Rotation.FromRoot)
			s.Rotation.Phase = document.PhaseRetire
			s.Rotation.Generation = s.Generation
			return nil
		}}, back},
		{"migration: a rollback does not wait for servers that issue the new domain", without(document.PhaseActivate, GateReplicas),
			model{start: []string{"migrate 100"}, consumer: onlyE, commands: []string{"rollback"}, maxCommands: 1}},
		{"migration: a rollback ignores certificates of dead replicas", without(document.PhaseReissue, GateStragglers), dies},
		{"migration: a server that was cut off while both signed is ignored (D4)", mutateDeadReplicas(func(d *document.Document, _ *Evidence) {
			backdateDeaths(d)
			if r := in(d, document.PhaseReissue); r != nil {
				r.NotBefore = time.Time{}
			}
		}), sleeps},
	}
}

// The exploration must catch every mutant, by a violated invariant or a lack of progress. It prints the shortest
// history.
func TestMutants(t *testing.T) {
	all := slices.Concat(mutants(), verifierMutants(), sourceMutants(), undoMutants(), pollingMutants())
	caught := 0
	if testing.Short() { // models without faults are small
		all = slices.DeleteFunc(all, func(m mutant) bool { return m.model.faults > 0 })
	}
	for _, m := range all {
		t.Run(m.name, func(t *testing.T) {
			w := m.model
			w.name = m.name
			w.rules = m.rules
			o := w.explore(150_000, false)
			if o.violation == "" { // it is safe, so check its progress
				o = w.explore(150_000, true)
			}
			if o.violation == "" {
				t.Fatalf("not caught in %d states (all: %v)", o.states, o.exhaustive)
			}
			caught++
			fmt.Printf("mutant: %s\n    %s\n    %s\n", m.name, o.path, o.violation)
		})
	}
	fmt.Printf("mutants caught: %d of %d\n", caught, len(all))
}
