package phases

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

func TestAGapInTheCRLsHoldsOnlyPlannedRotationsBesideFiles(t *testing.T) {
	for _, c := range []struct {
		start, files string
		holds        bool
	}{
		{"root", wait.FilesPresent, true},
		{"root", wait.FilesNone + " " + wait.FilesConfirmed, true},
		{"issuer", wait.FilesPresent, true},
		{"root", wait.FilesNone, false},
		{"root compromised", wait.FilesPresent, false},
	} {
		d := distributing(t, c.start)
		e := reporting(d, func(n *statusrecord.Record) { n.Evidence.Files = c.files })
		e.CRLGap = func(*document.DomainState) string { return "crl.pem would lack a CRL" }
		if g := gateOf(d, e, GateChain, epoch); g.Passed == c.holds {
			t.Errorf("%+v: %+v", c, g)
		}
	}
}

func TestPollingProgramsGetTheirTimeAfterAGapIsClosed(t *testing.T) {
	d := distributing(t, "root")
	e := reporting(d, func(n *statusrecord.Record) { n.Evidence.Files = wait.FilesPresent })
	e.Polling = 5 * time.Minute
	closed := epoch.Add(time.Hour)
	now := epoch
	e.CRLGap = func(*document.DomainState) string {
		if now.Before(closed) {
			return "crl.pem would lack a CRL"
		}
		return ""
	}
	for ; domain(d).Rotation.Phase == document.PhaseDistribute && now.Before(at(120)); now = now.Add(time.Minute) {
		d, _ = Next(d, td, e, now)
	}
	if waited := now.Sub(closed); waited < e.Polling || waited > 2*e.Polling {
		t.Errorf("the new root signs %s after its CRL has arrived", waited)
	}
}
