package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// quickPairs use every reason, and most sources. Only the first one runs with -short, as under the race detector.
var quickPairs = []string{
	"root-in-files/sealed/migration", "key-store/parent/planned", "parent-without-root/files/compromise",
	"offline/parent-chancery/rollback",
}

// TestEverySourceToEverySource replaces each kind of root with each kind: as planned, after a compromise, in a
// migration, and with a rollback. Both replicas restart at once in each phase, and two agents accept each other
// throughout. Half of the rotations start from a command, and half from the config.
func TestEverySourceToEverySource(t *testing.T) {
	t.Parallel()
	for i, from := range world.SourceKinds {
		for j, to := range world.SourceKinds {
			for k, reason := range []string{"planned", "compromise", "migration", "rollback"} {
				name := from + "/" + to + "/" + reason
				t.Run(name, func(t *testing.T) {
					if n := slices.Index(quickPairs, name); n < 0 || (n > 0 && testing.Short()) {
						onlyInFullSuite(t)
					}
					t.Parallel()
					inWorld(t, func(t *testing.T, w *world.World) {
						p := &sourcePair{from: newSource(w, from, "old"), reason: reason, byConfig: (i+j+k)%2 == 1}
						if to == "parent-chancery" && reason == "migration" { // it signs only for its own trust domain
							p.to = startChanceryParent(w, "new", "mesh.example", 1).AsSource()
						} else {
							p.to = newSource(w, to, "new")
						}
						p.run(w)
					})
				})
			}
		}
	}
}

// sourcePair is one row of the table.
type sourcePair struct {
	*simulatedCA
	from, to *world.Source
	reason   string
	byConfig bool
	oldRoot  string
}

func (p *sourcePair) run(w *world.World) {
	t := w.T
	p.simulatedCA = startFrom(w, p.from)
	defer p.Always(p.podsWork)()
	p.oldRoot = p.activeRoot()
	p.holdPhases()
	if p.reason == "compromise" { // this client never returns, so only the deadline lets the rotation finish
		must(p.issue(time.Hour))
	}
	p.start()
	phases := []document.Phase{"prepare", "distribute", "activate", "reissue", "retire"}
	switch p.reason {
	case "migration":
		phases = slices.Insert(phases, 2, document.PhaseIssue)
	case "rollback":
		phases = slices.Insert(phases, 4, document.PhaseActivate, document.PhaseReissue)
	}
	for i, phase := range phases {
		p.Within(2*sourceTTL, p.inPhase(phase))
		p.restart()
		p.Within(time.Minute, p.issuesBriefly)
		if p.reason == "rollback" && i == 3 {
			p.change("pause") // or the released rotation might retire the root first
		}
		p.release()
		switch {
		case phase == document.PhaseDistribute && p.to.Kind == "offline":
			a := p.servers[1].state.authority
			p.Check(a.Importer.Import(t.Context(), "test", must(p.to.Sign(t.Context(), must(a.Requests.ForAdmin(t.Context(), "test", "", false))))))
		case phase == document.PhaseActivate && p.reason == "compromise":
			p.refusesTheTaintedKey(controller.Change{What: "rollback"})
		case p.reason == "rollback" && i == 3:
			p.rollBack()
		}
	}
	p.Within(2*sourceTTL, p.inPhase(""))
	p.finish()
}

func (p *sourcePair) issuesBriefly() error {
	_, err := p.issue(10 * time.Second)
	return err
}

// start adds the new source to the config, and starts the rotation.
func (p *sourcePair) start() {
	sameDirectory := p.from.Plugged() && p.to.Plugged()
	p.Source = p.to
	p.Previous = p.from
	if !sameDirectory || p.reason != "migration" {
		p.supply(p.to)
	}
	if sameDirectory && p.reason != "migration" { // the files start it
		p.Within(time.Minute, p.inPhase(document.PhasePrepare), p.keeps(p.from, true))
		if p.reason != "compromise" {
			p.byConfig = false
			return
		}
	}
	with := planner.Generate
	switch {
	case p.to.Kind == "offline" || p.to.Kind == "parent-without-root" ||
		((sameDirectory || p.to.Above != nil) && p.reason == "migration"):
		with = p.to.RootFile()
	case p.to.Root != nil:
		with = pki.Fingerprint(p.to.Root.Cert)
	}
	q := planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested, NewRoot: must(planner.ParseNewRoot(with))}
	replace := fmt.Sprintf("root: %q, with: %q", p.oldRoot, with)
	switch p.reason {
	case "compromise":
		q.Reason = document.ReasonCompromised
		q.Deadline = 2 * time.Minute
		replace += ", reason: compromised, deadline: 2m"
	case "migration":
		q.Migrate = &phases.Target{Domain: must(trust.ParseDomain("mesh.example")), Share: phases.All}
		replace += ", trustDomain: mesh.example"
	}
	if p.byConfig {
		p.Config["rotation"] = "{replace: {" + replace + "}}"
	}
	p.roll()
	if !p.byConfig {
		// Under an offline root, `parent` is first asked when the issuer is due for renewal.
		if strings.HasPrefix(with, "sha256:") && !sameDirectory && !(p.from.Kind == "offline" && p.to.Parented()) {
			p.Within(time.Minute, p.reportsOnly("root.offered", "`chancery rotate start --root --new-root "+with+"`"))
			p.Check(p.trustsOnly(p.oldRoot)())
		}
		p.Replicas[1].Do(func() { must(p.servers[1].rotation.Planner.Plan(q)) })
		p.Check(p.rotateAt(1, q))
	}
	p.Within(time.Minute, func() error {
		if r := p.state().Rotation; r == nil || r.Reason != q.Reason {
			return fmt.Errorf("the rotation is %+v; findings %q", r, p.sourceFindings(0))
		}
		return nil
	})
	if sameDirectory && p.reason == "migration" {
		p.supply(p.to)
	}
}

func (p *sourcePair) rollBack() {
	if !p.byConfig {
		p.change("rollback")
		return
	}
	p.Config["rotation"] = strings.Replace(p.Config["rotation"], "}}", ", rollback: true}}", 1)
	p.roll()
}

// refusesTheTaintedKey checks that a change is refused because of the taint.
func (p *sourcePair) refusesTheTaintedKey(c controller.Change) {
	if err := p.changeAt(0, c); err == nil ||
		!strings.Contains(err.Error(), "tainted") {
		p.T.Errorf("%s after a compromise: %v", c.What, err)
	}
}

// finish checks the result, and removes the source that is no longer in use.
func (p *sourcePair) finish() {
	t := p.T
	past := p.state().Past[0]
	stays := p.to
	leaves := p.from
	outcome := document.OutcomeDone
	if p.reason == "rollback" {
		stays = p.from
		leaves = p.to
		outcome = document.OutcomeRolledBack
	}
	if past.Outcome != outcome || (past.ToRoot == p.oldRoot) != (p.reason == "rollback") ||
		(stays.Root != nil && past.ToRoot != pki.ID(stays.Root.Cert)) {
		t.Fatalf("the rotation finished as %+v", past)
	}
	p.Within(time.Minute, p.trustsOnly(past.ToRoot))
	root := p.state().Authorities.Get(document.KindRoot, past.ToRoot)
	if (len(root.Key) > 0) != (stays.Kind == "sealed") || (root.KeyRef != "") != (stays.Kind == "key-store") {
		t.Errorf("the root's key is sealed: %t, or is %q", len(root.Key) > 0, root.KeyRef)
	}
	if id := p.svid().ID(); (id.Host == "mesh.example") != (p.reason == "migration") {
		t.Errorf("the workload is %s", id)
	}
	if p.reason == "compromise" && p.from.Root != nil {
		err := p.rotateAt(0, planner.Request{
			Kind: document.KindRoot, Reason: document.ReasonRequested, NewRoot: planner.NewRoot{Certificate: p.from.Root.Cert},
		})
		if err == nil || !strings.Contains(err.Error(), "compromised") {
			t.Errorf("returning to the stolen root: %v", err)
		}
	}
	if u := p.state().Undo; u != nil && leaves.Kind == "key-store" { // an undo would need the store
		p.Within(time.Minute, p.inPhase(""))
		p.change("commit")
	}
	if p.reason != "rollback" && leaves.Key() != "" && !(leaves.Plugged() && stays.Plugged()) &&
		!(leaves.Parented() && stays.Kind == "offline") {
		p.Within(2*time.Minute, p.reportsOnly("source.unused", leaves.Key()))
	}
	p.Source = stays
	p.Previous = nil
	p.supply(stays)
	p.roll()
	p.Within(time.Minute, p.reportsOnly(), p.issuesBriefly, p.inPhase(""), p.trustsOnly(past.ToRoot))
	if stays.Plugged() {
		p.Within(12*time.Minute, p.keeps(stays, false))
	}
}
