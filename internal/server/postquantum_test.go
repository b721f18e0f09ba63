package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/trust"
)

// haveKeys returns a condition: the chains of the agents and the servers have only keys of one type.
func (m *sourceMesh) haveKeys(want ca.KeyType) func() error {
	return func() error {
		all := []*trust.Identity{m.servers[0].own(), m.servers[1].own()}
		for _, a := range m.agents {
			id, _ := a.Current()
			all = append(all, id)
		}
		for _, id := range all {
			for _, c := range id.Chain {
				if kt := must(ca.TypeOf(c.PublicKey)); kt != want {
					return fmt.Errorf("the chain of %s has a %s key; want %s", id.ID, kt, want)
				}
			}
		}
		return nil
	}
}

// The config changes nothing by itself. Keys change when the new issuer signs, and change back in a rollback.
func TestSVIDKeysFollowTheRoot(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sealed", "parent", "files"} {
		t.Run(kind, func(t *testing.T) {
			sourceTest(t, kind == "sealed", func(t *testing.T) { svidKeysFollowTheRoot(t, newSource(t, kind, "new")) })
		})
	}
}

func svidKeysFollowTheRoot(t *testing.T, to *source) {
	if to.root != nil {
		key := func(s *pkitest.Spec) { s.Key = must(ca.GenerateKey(ca.MLDSA65)) }
		to.root = pkitest.New(t, "root", nil, key)
		to.signer = pkitest.New(t, "middle", to.root, key)
	}
	p := &sourcePair{from: newSource(t, "sealed", "old"), to: to, reason: "planned"}
	p.sourceMesh = startSourceMesh(t, p.from, "")
	p.oldRoot, p.extra = p.activeRoot(), "keys: {svidType: mldsa65}\n"
	p.restart()
	p.holdPhases()
	if got := p.servers[0].svidTypeProblems(); len(got) != 1 {
		t.Errorf("findings before the rotation: %v", got)
	}
	plan := must(p.servers[0].rotation.Plan(staged.Asked{Kind: document.KindRoot, Reason: document.ReasonAsked}))
	for _, want := range []string{"SVID keys change from p256 to mldsa65", "stay classical"} {
		if !slices.ContainsFunc(plan.Notes, func(note string) bool { return strings.Contains(note, want) }) {
			t.Errorf("the plan lacks %q: %q", want, plan.Notes)
		}
	}
	p.start()
	for _, phase := range []document.Phase{document.PhasePrepare, document.PhaseDistribute, document.PhaseActivate} {
		p.within(2*sourceTTL, p.inPhase(phase))
		if phase == document.PhaseDistribute {
			time.Sleep(sourceTTL) // the agents renew
			p.check(p.haveKeys(ca.P256)())
		}
		p.release()
	}
	p.within(2*sourceTTL, p.inPhase(document.PhaseReissue), p.haveKeys(ca.MLDSA65), p.peersAccept)
	p.extra = "" // the root has recorded the type
	p.restart()
	p.check(p.haveKeys(ca.MLDSA65)())

	p.change("pause")
	p.release()
	p.change("rollback")
	p.within(4*sourceTTL, func() error { p.release(); return p.inPhase("")() })
	p.within(time.Minute, p.trustsOnly(p.oldRoot), p.haveKeys(ca.P256))
	if need := p.servers[0].authority.Document().Needs(); need >= document.SuccessorFormat {
		t.Errorf("the state still needs format %d", need)
	}
}
