package server

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// haveKeys returns a condition: the chains of the agents and the servers have only keys of one type.
func (m *simulatedCA) haveKeys(want ca.KeyType) func() error {
	return func() error {
		all := [][]*x509.Certificate{m.servers[0].state.own().Chain, m.servers[1].state.own().Chain}
		for _, v := range m.svids() {
			all = append(all, v.Chain)
		}
		for _, chain := range all {
			for _, c := range chain {
				if kt := must(ca.TypeOf(c.PublicKey)); kt != want {
					return fmt.Errorf("the chain of %s has a %s key; want %s", chain[0].URIs, kt, want)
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
			sourceTest(t, kind == "sealed", func(t *testing.T, w *world.World) {
				svidKeysFollowTheRoot(w, newSource(w, kind, "new"))
			})
		})
	}
}

func svidKeysFollowTheRoot(w *world.World, to *world.Source) {
	t := w.T
	if to.Root != nil {
		key := func(s *pkitest.Spec) { s.Key = must(ca.GenerateKey(ca.MLDSA65)) }
		to.Root = pkitest.New(t, "root", nil, key)
		to.Signer = pkitest.New(t, "middle", to.Root, key)
	}
	p := &sourcePair{from: newSource(w, "sealed", "old"), to: to, reason: "planned"}
	p.simulatedCA = startFrom(w, p.from)
	p.oldRoot = p.activeRoot()
	p.Config["keys"] = "{svidType: mldsa65}"
	p.restart()
	p.holdPhases()
	if got := p.servers[0].checker.SVIDTypeProblems(); len(got) != 1 {
		t.Errorf("findings before the rotation: %v", got)
	}
	plan := must(p.servers[0].rotation.Planner.Plan(planner.Request{Kind: document.KindRoot, Reason: document.ReasonRequested}))
	notes := []string{"SVID keys change from p256 to mldsa65", "stay classical", "OpenSSL presents no certificate"}
	for _, want := range notes {
		if !slices.ContainsFunc(plan.Notes, func(note string) bool { return strings.Contains(note, want) }) {
			t.Errorf("the plan lacks %q: %q", want, plan.Notes)
		}
	}
	p.start()
	for _, phase := range []document.Phase{document.PhasePrepare, document.PhaseDistribute, document.PhaseActivate} {
		p.Within(2*sourceTTL, p.inPhase(phase))
		if phase == document.PhaseDistribute {
			time.Sleep(sourceTTL) // the agents renew
			p.Check(p.haveKeys(ca.P256)())
		}
		p.release()
	}
	p.Within(2*sourceTTL, p.inPhase(document.PhaseReissue), p.haveKeys(ca.MLDSA65), p.podsWork)
	delete(p.Config, "keys") // the root has recorded the type
	p.restart()
	p.Check(p.haveKeys(ca.MLDSA65)())

	p.change("pause")
	p.release()
	p.change("rollback")
	p.Within(4*sourceTTL, func() error { p.release(); return p.inPhase("")() })
	p.Within(time.Minute, p.trustsOnly(p.oldRoot), p.haveKeys(ca.P256))
}
