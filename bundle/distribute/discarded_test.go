package distribute

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestOnlyIssuersThatNeverSignedAreUnused(t *testing.T) {
	now := time.Now()
	cert := string(trust.EncodeCertificates(pkitest.New(t, "issuer", nil).Cert))
	issuer := func(id string, state document.AuthorityState, created time.Time) document.Authority {
		return document.Authority{ID: id, Kind: document.KindIssuer, State: state, Certificate: cert, Created: created}
	}
	aborted := func(id string, phase document.Phase, started time.Time) document.PastRotation {
		r := document.Rotation{ToIssuer: id, Phase: phase, Started: started}
		return document.PastRotation{Rotation: r, Outcome: document.OutcomeAborted}
	}
	restore := &document.Import{Time: now.Add(-time.Minute)}
	earlier := now.Add(-time.Hour)
	var u unusedIssuers
	u.update(&document.DomainState{Authorities: document.Authorities{
		issuer("dropped", document.StatePrepared, now), issuer("activated", document.StatePrepared, now),
		issuer("restored", document.StatePrepared, earlier),
	}}, restore, now)
	got := u.update(&document.DomainState{
		Authorities: document.Authorities{issuer("activated", document.StateActive, now)},
		Past: document.PastRotations{
			aborted("aborted", document.PhaseDistribute, now), aborted("signed", document.PhaseReissue, now),
			aborted("aborted after a restore", document.PhaseDistribute, earlier),
		},
	}, restore, now)
	if len(got) != 2 || !got["dropped"] || !got["aborted"] {
		t.Errorf("the unused issuers are %v", got)
	}
}
