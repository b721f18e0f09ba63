package phases

import (
	"fmt"
	"math"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/process"
)

// fleets returns the models of a hierarchy. Only `make test-full` explores the large ones.
func fleets() (small, large []fleet) {
	small = []fleet{
		{name: "a rotation", script: "rotate"},
		{name: "the parent's issuer", script: "rotate the issuer; rollback"},
		{name: "a rollback", script: "rotate; rollback"},
		{name: "a migration by share", script: "migrate by share", idle: "parent"},
		{name: "a migration that is rolled back", script: "migrate; rollback"},
		{name: "a stolen issuer", script: "a stolen issuer"},
		{name: "a deadline", script: "a stolen root with a deadline", slow: true, idle: "parent east"},
		{name: "a missed rotation", script: "east is cut off; rotate", overrides: true, idle: "parent"},
		{name: "a forgotten cluster", script: "forget east; rotate", idle: "parent east"},
		{name: "a new leader", script: "rotate; east changes its leader", idle: "parent east"},
		{name: "a late state", script: "rotate; a state is held up", idle: "east"},
	}
	return small, []fleet{
		{name: "a migration by namespace", script: "migrate by share; issue e"},
		{name: "a missed migration", script: "east is cut off; migrate", overrides: true, idle: "parent"},
		{name: "a cluster is forgotten in any phase", script: "rotate; forget east", idle: "parent"},
		{name: "a cluster joins", script: "rotate", joins: true, idle: "parent"},
		{name: "a deadline, an agent", script: "a stolen root with a deadline", slow: true, idle: "parent"},
		{name: "two rollbacks", script: "rotate; rollback; rollback"},
		{name: "a rollback, then a rotation", script: "rotate; rollback; rotate"},
		{name: "two rotations", script: "rotate; rotate"},
		{name: "a share that is rolled back", script: "rotate by share; rollback"},
		{name: "a migration, a share, a rollback", script: "migrate by share; issue e; rollback"},
		{name: "a migration, two rollbacks", script: "migrate; rollback; rollback"},
		{name: "a late report, a rollback", script: "rotate; a report is held up; rollback"},
		{name: "a late state, a rollback", script: "rotate; a state is held up; rollback"},
		{name: "a lagging replica, a new leader", script: "rotate; east changes its leader", lag: true, idle: "parent"},
		{name: "a lagging replica, a rollback", script: "rotate; rollback", lag: true},
		{name: "a pause in a cluster", script: "rotate; pause east; rollback"},
		{name: "failures in a cluster", script: "rotate; programs fail in east; rollback"},
		{name: "an undo", script: "rotate; undo"},
		{name: "a theft after an undo", script: "rotate; undo; a stolen root", idle: "parent"},
		{name: "slow messages", script: "rotate; rollback", slow: true},
		{name: "a theft during a rotation", script: "rotate; a stolen root"},
		{name: "a theft during a migration", script: "migrate; a stolen root"},
		{name: "two thefts", script: "a stolen root; a stolen root"},
		{name: "a forced removal", script: "a stolen root; retire"},
		{name: "a deadline, a partition", script: "a stolen root with a deadline; east is cut off", slow: true, idle: "parent"},
		{name: "a partition in any phase, a rollback", script: "rotate; east is cut off; rollback", overrides: true, idle: "parent"},
		{name: "two missed rotations", script: "rotate; east is cut off; rotate", overrides: true, idle: "parent"},
		{name: "two missed migrations", script: "migrate; east is cut off; migrate", overrides: true, idle: "parent"},
		{name: "a missed rotation, a theft", script: "east is cut off; rotate; a stolen root", overrides: true, idle: "parent"},
		{name: "a cluster joins a migration", script: "migrate; rollback", joins: true, idle: "parent"},
		{name: "two clusters", script: "rotate", west: true, idle: "parent"},
	}
}

// Invariants 4 and 5 hold across a parent and its downstream CAs, unless an admin or a deadline has passed one of them.
// From every state, each downstream CA catches up by itself, and a deadline removes a stolen root.
func TestInvariants4And5AcrossAHierarchy(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	all, large := fleets()
	if process.Full() {
		all = append(all, large...)
	}
	for _, f := range all {
		t.Run(f.name, func(t *testing.T) {
			o := f.explore(maxStates)
			fmt.Printf("%-48s %7d states\n", f.name, o.states)
			if o.violation != "" {
				t.Errorf("%s\n%s", o.violation, o.path)
			} else if !o.exhaustive {
				t.Errorf("more than %d states", maxStates)
			}
		})
	}
}

// fleetMutant is a hierarchy with one defect, and the start of the violation that must reveal it.
type fleetMutant struct {
	name, want string
	fleet      fleet
	rules      fleetRules
}

// editReports changes each report before it is sent.
func editReports(edit func(r *document.Report)) fleetRules {
	return fleetRules{report: func(r *document.Report, _ *document.Document, _ Evidence, _ time.Time) { edit(r) }}
}

// editRecords changes the parent's records of its downstream CAs, for its gates only.
func editRecords(edit func(d *document.Document, x *document.DownstreamServer)) fleetRules {
	return fleetRules{parent: rules{
		input: func(d *document.Document, _ *Evidence, _ time.Time) {
			for i := range domain(d).Downstream {
				edit(d, &domain(d).Downstream[i])
			}
		},
		output: func(before, d *document.Document, _ time.Time) { domain(d).Downstream = domain(before).Downstream },
	}}
}

// dropRoots removes the roots that match, after each Follow.
func dropRoots(match func(s *document.DomainState, root *document.Authority) bool) fleetRules {
	return fleetRules{follow: func(_, d *document.Document) {
		for _, a := range slices.Clone(domain(d).Authorities) {
			if a.Kind == document.KindRoot && a.State == document.StateRetiring && match(domain(d), &a) {
				domain(d).DropRoot(a.ID)
			}
		}
	}}
}

func gateMutants() []fleetMutant {
	rotation := fleet{script: "rotate"}
	deadline := fleet{script: "a stolen root with a deadline", slow: true, idle: "parent east"}
	return []fleetMutant{
		{"the parent's distribute does not wait for clusters", "invariant 4", rotation,
			fleetRules{parent: without(document.PhaseDistribute, GateIssuers)}},
		{"the parent's reissue does not wait for clusters", "invariant 5", rotation,
			fleetRules{parent: without(document.PhaseReissue, GateIssuers)}},
		{"a cluster's distribute does not wait for the parent", "east signs under root a2", rotation,
			fleetRules{downstream: without(document.PhaseDistribute, GateParent)}},
		{"a cluster's reissue does not wait for the parent", "invariant 5", rotation,
			fleetRules{downstream: without(document.PhaseReissue, GateParent)}},
		{"a report leaves out the lagging agents", "invariant 4", rotation, editReports(func(r *document.Report) {
			if r.Progress != nil {
				r.Progress.Waiting = nil
			}
		})},
		{"a report includes the gate parent", "no progress", rotation,
			fleetRules{report: func(r *document.Report, d *document.Document, e Evidence, now time.Time) {
				if r.Progress != nil && !allPassed(Gates(d, td, e, now)) {
					r.Progress.Waiting = []string{"a gate"}
				}
			}}},
		{"a report ignores a lagging replica", "invariant 4", fleet{script: "rotate the issuer", lag: true},
			fleetRules{report: func(r *document.Report, d *document.Document, _ Evidence, _ time.Time) {
				r.Applied = domain(d).Parent.Revision
			}}},
		{"a report from before a rollback counts", "invariant", fleet{script: "rotate; rollback; rollback", idle: "parent"},
			editRecords(func(d *document.Document, x *document.DownstreamServer) {
				if domain(d).Rotation.Phase == document.PhaseReissue {
					x.Report = new(*x.Report)
					x.Report.Applied = math.MaxUint64
				}
			})},
		{"nothing waits for a cluster's new CRL to reach the others", "invariant 4",
			fleet{script: "rotate", west: true, idle: "parent west"}, fleetRules{
				parent: editRecords(func(_ *document.Document, x *document.DownstreamServer) { x.CRLs = nil }).parent,
				state:  func(p *document.Parent) { p.Pending = nil },
			}},
		{"a forgotten cluster still counts", "no progress: the parent waits", fleet{script: "forget east; rotate", idle: "parent east"},
			editRecords(func(_ *document.Document, x *document.DownstreamServer) { x.Forgotten = time.Time{} })},
		{"the deadline does not pass a silent cluster", "no progress: the parent waits", deadline, fleetRules{parent: rules{
			input: func(d *document.Document, _ *Evidence, now time.Time) {
				if r := domain(d).Rotation; domain(d).Downstream[0].Applied() < r.Version {
					r.Deadline = now.Add(time.Hour)
				}
			},
			output: func(before, d *document.Document, _ time.Time) {
				if r := domain(d).Rotation; r != nil {
					r.Deadline = domain(before).Rotation.Deadline
				}
			},
		}}},
	}
}

func followMutants() []fleetMutant {
	missed := fleet{script: "east is cut off; rotate", overrides: true, idle: "parent"}
	back := fleet{script: "rotate; rollback", idle: "east"}
	return []fleetMutant{
		{"a cluster ignores the taints", "east has the parent's newest state", fleet{script: "a stolen issuer"},
			fleetRules{state: func(p *document.Parent) { p.Tainted = nil }}},
		{"a cluster ignores the share", "east signs under root a2", fleet{script: "migrate by share"},
			fleetRules{state: func(p *document.Parent) {
				if p.Rotation != nil {
					p.Rotation.Portion = nil
				}
			}}},
		{"a cluster ignores the deadline", "no progress: a connected cluster keeps a stolen root",
			fleet{script: "a stolen root with a deadline", slow: true, idle: "parent"},
			fleetRules{follow: func(_, d *document.Document) {
				if r := domain(d).Rotation; r != nil {
					r.Deadline = time.Time{}
				}
			}}},
		{"a cluster accepts an older state", "invariant", fleet{script: "a state is held up; rotate", idle: "east"},
			fleetRules{acceptsOlder: true}},
		{"a cluster takes an undo for a rollback", "invariant 4", fleet{script: "rotate; undo", idle: "parent"},
			fleetRules{state: func(p *document.Parent) {
				if r := p.Rotation; r != nil && r.ID == "undo" {
					p.Active = r.ToRoot
				}
			}}},
		{"a cluster that has not activated the new root drops it in a rollback", "invariant 5", back,
			dropRoots(func(s *document.DomainState, _ *document.Authority) bool { return s.Rotation == nil })},
		{"a cluster that has not activated the new root drops it after a theft", "invariant 5",
			fleet{script: "rotate; a stolen root", idle: "east"},
			dropRoots(func(s *document.DomainState, root *document.Authority) bool {
				return root.Tainted != nil && !s.Succession().RootUsedSince(root.ID, time.Time{})
			})},
		{"a cluster keeps the root of a rollback", "no progress", back, fleetRules{follow: func(before, d *document.Document) {
			if s := domain(d); s.Rotation == nil && domain(before).Rotation == nil {
				s.Authorities = domain(before).Authorities
				s.Generation = domain(before).Generation
			}
		}}},
		{"a cluster that catches up drops the root of its own leaves", "invariant 5", missed,
			dropRoots(func(s *document.DomainState, root *document.Authority) bool { return s.Parent.Root(root.ID) == nil })},
		{"a cluster rotates only while the parent does", "no progress", missed, fleetRules{follow: func(before, d *document.Document) {
			if p := domain(d).Parent; p.Rotation == nil && domain(before).Rotation == nil {
				*domain(d) = *domain(before.Clone())
				domain(d).Parent = p
			}
		}}},
		{"a cluster ignores the trust domain of a root", "invariant 4", fleet{script: "migrate"},
			fleetRules{state: func(p *document.Parent) {
				for i := range p.Roots {
					p.Roots[i].Domain = td.String()
				}
			}}},
	}
}

// The exploration must catch each defect in the steps between the CAs, and for the expected reason.
func TestMutantsOfAHierarchy(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	for _, m := range slices.Concat(gateMutants(), followMutants()) {
		if (m.fleet.slow || m.fleet.west || strings.Contains(m.fleet.script, "; a stolen")) && !process.Full() { // thousands of states
			continue
		}
		t.Run(m.name, func(t *testing.T) {
			m.fleet.rules = m.rules
			o := m.fleet.explore(maxStates)
			if !strings.HasPrefix(o.violation, m.want) {
				t.Fatalf("after %d states, the violation is %q; want %q\n%s", o.states, o.violation, m.want, o.path)
			}
			fmt.Printf("mutant: %s (%d states)\n    %s\n    %s\n", m.name, o.states, o.path, o.violation)
		})
	}
}
