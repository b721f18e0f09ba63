package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// verifiersGate decides GateVerifiers.
type verifiersGate struct {
	state    *document.DomainState
	rotation *document.Rotation
	now      time.Time

	census  *programCensus
	reports *phaseReports
}

func newVerifiersGate(in *phaseInput) *verifiersGate {
	return &verifiersGate{
		state: in.state, rotation: in.rotation, now: in.now, census: newProgramCensus(in),
		reports: newPhaseReports(in),
	}
}

// evaluate waits for the consumers that are not known to accept what the rotation introduces. In distribute, that
// keeps the successor from signing. Later it keeps the old root, and so the rollback, for consumers that arrive late.
// An admin who has overridden the gate once has accepted the unknown programs, so only those that are known to reject
// the successor hold a later phase.
func (vg *verifiersGate) evaluate() Gate {
	needs := addedToPath(vg.state) | addedAfterPath(vg.state, vg.now)
	// A tainted predecessor cannot come back, so waiting would only keep it trusted.
	if needs == 0 || (vg.rotation.Phase == document.PhaseReissue && vg.rotation.Reason == document.ReasonCompromised) {
		return Gate{}
	}
	accepted := slices.ContainsFunc(vg.rotation.Overrides, func(o document.Override) bool {
		return o.Gate == GateVerifiers && o.Phase != vg.rotation.Phase
	})
	risks, total := vg.census.risks(needs, vg.reports.coversPhase)
	g := Gate{Name: GateVerifiers, Have: total, Want: total}
	for _, d := range risks {
		if d.Rejects || (!accepted && !d.onlyWarns) {
			g.add(wait.Wait{Why: d.Text})
			g.Have -= d.Count
			g.rejected = g.rejected || d.Rejects
		}
	}
	g.Passed = len(g.Waiting) == 0
	ofCross, _ := vg.census.risks(needs&verifiers.CrossCertificate, vg.reports.coversPhase)
	if len(ofCross) > 0 && ofCross[0].Rejects {
		remedy := vg.crossRemedy()
		g.add(remedy)
		for i := 0; needs == verifiers.CrossCertificate && i < len(g.waits); i++ { // the stop ends every wait
			g.waits[i].Expected = remedy.Expected
			g.waits[i].Command = remedy.Command
			g.waits[i].Remedy = remedy.Remedy
		}
	}
	return g
}

// crossRemedy says how the wait for a consumer that rejects the cross-certificate ends.
func (vg *verifiersGate) crossRemedy() wait.Wait {
	w := wait.Wait{Who: "the cross-certificate"}
	if c := vg.state.CrossSigning().Next(vg.now); c.Stopped {
		w.Expected = c.Changed.Add(crossStopTime)
		w.Why = w.Who + ": is stopped, and agents have until " + text.Time(w.Expected) + " to replace their SVIDs"
		return w
	}
	w.Run("chancery rotate cross-certificate stop")
	w.Why = w.Who + ": " + statusrecord.NeedsAction + "run `" + w.Command + "`"
	return w
}

// HoldsDeadline reports whether a gate waits for consumers that are known to reject the successor. A deadline does not
// skip those: unlike consumers that are merely late, they would never recover.
func HoldsDeadline(gates []Gate) bool {
	return slices.ContainsFunc(gates, func(g Gate) bool { return g.rejected && !g.Passed })
}
