package phases

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
)

// lostKeyWait is how long the other replicas get to store the predecessor's key before it counts as lost.
const lostKeyWait = 2 * time.Minute

// expiryRule finds out whether the predecessor must stop signing before the gates pass.
type expiryRule struct {
	doc        *document.Document
	state      *document.DomainState
	rotation   *document.Rotation
	now        time.Time
	leafTTL    time.Duration
	cannotSign bool

	readers  *readersGate
	replicas *replicasGate
}

func newExpiryRule(in *phaseInput) *expiryRule {
	return &expiryRule{
		doc: in.doc, state: in.state, rotation: in.rotation, now: in.now, leafTTL: in.evidence.LeafTTL,
		cannotSign: in.evidence.CannotSign, readers: newReadersGate(in), replicas: newReplicasGate(in),
	}
}

// predecessorExpires returns why the predecessor cannot sign until the gates of distribute pass, or "".
func (er *expiryRule) predecessorExpires() string {
	from := er.state.Succession().Predecessor()
	to := er.state.Succession().Successor()
	if er.rotation.Phase != document.PhaseDistribute || from == nil || to == nil || lacksSuccessor(er.state) {
		return ""
	}
	if root := er.state.Authorities.Get(document.KindRoot, er.rotation.FromRoot); root != nil && root.HasKey() {
		return "" // the server renews the predecessor for as long as the gates wait
	}
	if why := er.expiresSoon(from); why != "" && !er.readers.sparesPollers() {
		return why
	}
	// A replica with the key stores it before it acknowledges the successor. A lagging replica may still have it.
	waited := len(er.doc.Live()) == 1 || er.now.Sub(to.Created) >= lostKeyWait
	if er.cannotSign && !from.HasKey() && waited && er.replicas.evaluate().Passed {
		return "no server has the key of the active issuer"
	}
	return ""
}

// expiresSoon describes the expiry of an issuer that is too close for it to sign full lifetimes, or returns "".
func (er *expiryRule) expiresSoon(issuer *document.Authority) string {
	begin, lifetime, err := issuer.Lifetime()
	if expiry := begin.Add(lifetime); err == nil && expiry.Sub(er.now) < min(er.leafTTL, lifetime/6) {
		return "the active issuer expires at " + text.Time(expiry)
	}
	return ""
}

// overrides returns overrides for the waiting gates of a rotation whose predecessor is about to expire and cannot
// be renewed, or has lost its key. Issuing nothing would be worse than issuing leaves that some consumers reject until
// they have the new root and CRL.
func (er *expiryRule) overrides(gates []Gate) (overrides []document.Override) {
	why := er.predecessorExpires()
	for _, g := range gates {
		if why != "" && !g.Passed && Risk(er.rotation.Phase, g.Name) != "" {
			overrides = append(overrides, document.Override{
				Gate: g.Name, Phase: er.rotation.Phase, Because: why, Actor: "policy", Time: overrideTime(er.rotation, er.now),
			})
		}
	}
	return overrides
}
