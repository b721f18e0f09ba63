package server

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/rotate/stages"
	"github.com/chancery-project/chancery/trust"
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
	for i, from := range sourceKinds {
		for j, to := range sourceKinds {
			for k, reason := range []string{"planned", "compromise", "migration", "rollback"} {
				name := from + "/" + to + "/" + reason
				t.Run(name, func(t *testing.T) {
					if n := slices.Index(quickPairs, name); n < 0 || n > 0 && testing.Short() {
						onlyInFullSuite(t)
					}
					t.Parallel()
					inBubble(t, func(t *testing.T) {
						p := &sourcePair{from: newSource(t, from, "old"), reason: reason, byConfig: (i+j+k)%2 == 1}
						if to == "parent-chancery" && reason == "migration" { // it signs only for its own trust domain
							p.to = newChanceryParent(t, "new", "mesh.example", 1)
						} else {
							p.to = newSource(t, to, "new")
						}
						p.run(t)
					})
				})
			}
		}
	}
}

// sourcePair is one row of the table.
type sourcePair struct {
	*sourceMesh
	from, to *source
	reason   string
	byConfig bool
	oldRoot  string
}

func (p *sourcePair) run(t *testing.T) {
	p.sourceMesh = startSourceMesh(t, p.from, "")
	defer p.watchPeers()()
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
		p.within(2*sourceTTL, p.inPhase(phase))
		p.restart()
		p.within(time.Minute, p.issuesBriefly)
		if p.reason == "rollback" && i == 3 {
			p.change("pause") // or the released rotation might retire the root first
		}
		p.release()
		switch {
		case phase == document.PhaseDistribute && p.to.kind == "offline":
			a := p.servers[1].authority
			p.check(a.Import(t.Context(), "test", must(p.to.Sign(t.Context(), must(a.Request(t.Context(), "test", false))))))
		case phase == document.PhaseActivate && p.reason == "compromise":
			p.refusesTheTaintedKey(staged.Change{What: "rollback"})
		case p.reason == "rollback" && i == 3:
			p.rollBack()
		}
	}
	p.within(2*sourceTTL, p.inPhase(""))
	p.finish()
}

func (p *sourcePair) issuesBriefly() error {
	_, err := p.issue(10 * time.Second)
	return err
}

// start adds the new source to the config, and starts the rotation.
func (p *sourcePair) start() {
	sameDirectory := p.from.plugged() && p.to.plugged()
	p.current, p.previous = p.to, p.from
	if !sameDirectory || p.reason != "migration" {
		p.supply(p.to, 1, 0)
	}
	if sameDirectory && p.reason != "migration" { // the files start it
		p.within(time.Minute, p.inPhase(document.PhasePrepare), p.keeps(p.from, true))
		if p.reason != "compromise" {
			p.byConfig = false
			return
		}
	}
	with := staged.Generate
	switch {
	case p.to.kind == "offline" || p.to.kind == "parent-without-root" ||
		(sameDirectory || p.to.above != nil) && p.reason == "migration":
		with = filepath.Join(p.dir, "new-root.pem")
		p.check(os.WriteFile(with, []byte(pkitest.PEM(p.to.root)), 0o600))
	case p.to.root != nil:
		with = pki.Fingerprint(p.to.root.Cert)
	}
	q := staged.Asked{Kind: document.KindRoot, Reason: document.ReasonAsked, NewRoot: must(staged.ParseNewRoot(with))}
	replace := fmt.Sprintf("root: %q, with: %q", p.oldRoot, with)
	switch p.reason {
	case "compromise":
		q.Reason, q.Deadline = document.ReasonCompromised, 2*time.Minute
		replace += ", reason: compromised, deadline: 2m"
	case "migration":
		q.Migrate = &stages.Target{Domain: must(trust.ParseDomain("mesh.example")), Share: stages.All}
		replace += ", trustDomain: mesh.example"
	}
	if p.byConfig {
		p.extra = "rotation: {replace: {" + replace + "}}\n"
	}
	p.roll()
	if !p.byConfig {
		// Under an offline root, `parent` is first asked when the issuer is due for renewal.
		if strings.HasPrefix(with, "sha256:") && !sameDirectory && !(p.from.kind == "offline" && p.to.parented()) {
			p.within(time.Minute, p.reports("root.offered", "`chancery rotate start --root --new-root "+with+"`"))
			p.check(p.trustsOnly(p.oldRoot)())
		}
		must(p.servers[1].rotation.Plan(q))
		p.check(p.servers[1].rotation.Start(p.t.Context(), "test", q))
	}
	p.within(time.Minute, func() error {
		if r := p.state().Rotation; r == nil || r.Reason != q.Reason {
			return fmt.Errorf("the rotation is %+v; findings %q", r, p.findings(0))
		}
		return nil
	})
	if sameDirectory && p.reason == "migration" {
		p.supply(p.to, 1, 0)
	}
}

func (p *sourcePair) rollBack() {
	if !p.byConfig {
		p.change("rollback")
		return
	}
	p.extra = strings.Replace(p.extra, "}}", ", rollback: true}}", 1)
	p.roll()
}

// refusesTheTaintedKey checks that a change is refused because of the taint.
func (p *sourcePair) refusesTheTaintedKey(c staged.Change) {
	if err := p.servers[0].rotation.Change(p.t.Context(), "test", c); err == nil ||
		!strings.Contains(err.Error(), "tainted") {
		p.t.Errorf("%s after a compromise: %v", c.What, err)
	}
}

// finish checks the result, and removes the source that is no longer in use.
func (p *sourcePair) finish() {
	t, past := p.t, p.state().Past[0]
	stays, leaves, outcome := p.to, p.from, stages.OutcomeDone
	if p.reason == "rollback" {
		stays, leaves, outcome = p.from, p.to, stages.OutcomeRolledBack
	}
	if past.Outcome != outcome || (past.ToRoot == p.oldRoot) != (p.reason == "rollback") ||
		stays.root != nil && past.ToRoot != pki.ID(stays.root.Cert) {
		t.Fatalf("the rotation finished as %+v", past)
	}
	p.within(time.Minute, p.trustsOnly(past.ToRoot))
	root := p.state().Get(document.KindRoot, past.ToRoot)
	if (len(root.Key) > 0) != (stays.kind == "sealed") || (root.KeyRef != "") != (stays.kind == "key-store") {
		t.Errorf("the root's key is sealed: %t, or is %q", len(root.Key) > 0, root.KeyRef)
	}
	if id, _ := p.agents[0].Current(); (id.ID.Domain().String() == "mesh.example") != (p.reason == "migration") {
		t.Errorf("the agent is %s", id.ID)
	}
	if p.reason == "compromise" && p.from.root != nil {
		err := p.servers[0].rotation.Start(t.Context(), "test", staged.Asked{
			Kind: document.KindRoot, Reason: document.ReasonAsked, NewRoot: staged.NewRoot{Certificate: p.from.root.Cert},
		})
		if err == nil || !strings.Contains(err.Error(), "compromised") {
			t.Errorf("returning to the stolen root: %v", err)
		}
	}
	if p.reason != "rollback" && leaves.key() != "" && !(leaves.plugged() && stays.plugged()) &&
		!(leaves.parented() && stays.kind == "offline") {
		p.within(2*time.Minute, p.reports("source.unused", leaves.key()))
	}
	p.current, p.previous = stays, nil
	p.supply(stays, 0, 1)
	p.roll()
	p.within(time.Minute, p.reports(), p.issuesBriefly, p.inPhase(""), p.trustsOnly(past.ToRoot))
	if stays.plugged() {
		p.within(12*time.Minute, p.keeps(stays, false))
	}
}
