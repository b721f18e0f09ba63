package phases

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestSPIREGate(t *testing.T) {
	now := time.Now()
	ago := func(d time.Duration) *document.Followed {
		return &document.Followed{Roots: [][]byte{{1}}, Ours: map[string]time.Time{"new": now.Add(-d)}}
	}
	const distribute, reissue = document.PhaseDistribute, document.PhaseReissue
	const stolen = document.ReasonCompromised
	for name, c := range map[string]struct {
		phase    document.Phase
		followed *document.Followed
		floor    time.Duration
		reason   document.Reason
		waits    bool
	}{
		"nothing is followed":         {phase: distribute},
		"SPIRE lacks the root":        {phase: distribute, followed: &document.Followed{}, waits: true},
		"its agents may lack it":      {phase: distribute, followed: ago(time.Second), waits: true},
		"its agents have it":          {phase: distribute, followed: ago(time.Minute)},
		"its readers may lack it":     {phase: distribute, followed: ago(time.Minute), floor: time.Hour, waits: true},
		"SPIRE has its own root":      {phase: reissue, followed: ago(0)},
		"SPIRE signs under ours":      {phase: reissue, followed: &document.Followed{}, waits: true},
		"the shared root is stolen":   {phase: reissue, followed: &document.Followed{}, reason: stolen},
		"the last phase never counts": {phase: document.PhaseRetire, followed: &document.Followed{}},
	} {
		d := document.New()
		s := d.State(td)
		s.Followed = c.followed
		s.Rotation = &document.Rotation{Kind: document.KindRoot, Phase: c.phase, ToRoot: "new", Reason: c.reason}
		waits := false
		for _, g := range Gates(d, td, Evidence{Floor: c.floor}, now) {
			waits = waits || (g.Name == GateSPIRE && !g.Passed)
		}
		if waits != c.waits {
			t.Errorf("%s: waits is %t", name, waits)
		}
	}
}

func TestSPIREsRotationDoesNotRestartTheReadersWait(t *testing.T) {
	d := document.New()
	spread := time.Now()
	s := d.State(td)
	s.Generation = 3
	s.Rotation = &document.Rotation{Phase: document.PhaseDistribute, Generation: 3, Spread: spread}
	d.Follow(td, &document.Followed{Roots: [][]byte{{1}}})
	if newTransition(newPhaseInput(d, td, Evidence{}, spread)).restartPhase(s) || s.Succession().Goal().Generation != 4 ||
		!s.Rotation.Spread.Equal(spread) {
		t.Errorf("rotation: %+v", s.Rotation)
	}
}
