package secrethealth

import (
	"time"

	"github.com/chancery-project/chancery/admin/cabundle"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/rotate/secrets"
	"github.com/chancery-project/chancery/trust"
)

// judge judges Certificates at one moment. It is for one goroutine.
type judge struct {
	now     time.Time
	domain  trust.Domain
	revoked *revocation.Set
	target  *secrets.Target
	history cabundle.History
	// rotating is set while a root is being replaced, and the rotation reports the Secrets that lag.
	rotating bool
	// settled is set if the roots have not changed for so long that every Secret should have followed.
	settled bool
}

func newJudge(c CA, revoked *revocation.Set, now time.Time) *judge {
	state := c.state()
	var changed time.Time
	for _, r := range state.Past {
		if r.Kind == document.KindRoot {
			changed = clock.Later(changed, r.Ended)
		}
	}
	rotating := state.Rotation != nil && state.Rotation.Kind == document.KindRoot
	return &judge{
		now: now, domain: c.Current(), revoked: revoked, target: secrets.NewTarget(state, revoked, now),
		history:  cabundle.HistoryOf(state, c.Current()),
		rotating: rotating, settled: !rotating && now.Sub(changed) >= health.Grace("secret.overdue"),
	}
}

// stateOf returns one of status.SecretStates, and what is wrong or pending as the rest of a sentence.
func (j *judge) stateOf(c *certmanager.Certificate) (state, detail string) {
	state, detail = j.issuanceOf(c)
	if j.rotating || !j.history.Strands(c) {
		return state, detail
	}
	const stranded = "has a certificate under a removed root, which peers reject"
	if state == status.SecretCurrent || state == status.SecretPending {
		state = status.SecretOverdue
	}
	if detail == "" {
		return state, stranded
	}
	return state, stranded + ", and " + detail
}

// issuanceOf is stateOf, without regard to whether peers accept the present certificate.
func (j *judge) issuanceOf(c *certmanager.Certificate) (state, detail string) {
	lasted := func(since time.Time, finding string) bool {
		return !since.IsZero() && j.now.Sub(since) >= health.Grace(finding)
	}
	var expiry string
	if !c.NotAfter.IsZero() && !j.now.Before(c.NotAfter) {
		expiry = "expired at " + text.Time(c.NotAfter)
	}
	f := c.Refusal
	switch due, _ := j.target.Due(c); {
	case c.Leaving: // its next certificate is up to the other issuer
		return status.SecretPending, "moves to another issuer, and its Secret still has Chancery's certificate"
	// A final refusal is usually the owner's own mistake, which must not make the whole installation critical.
	case f != nil && f.Final && expiry != "":
		return status.SecretRefused, expiry + ", and is refused: " + f.Message
	case f != nil && f.Final:
		return status.SecretRefused, "is refused: " + f.Message
	case expiry != "" && c.RenewalDisabled:
		return status.SecretOverdue, expiry + ", and its owner has disabled renewals"
	case expiry != "" && f != nil:
		return status.SecretExpired, expiry + ", and its request is pending: " + f.Message
	case expiry != "" && c.Content != certmanager.Foreign:
		return status.SecretExpired, expiry
	case f != nil && lasted(f.Since, "secret.refused"):
		return status.SecretRefused, "has been pending since " + text.Time(f.Since) + ": " + f.Message
	case f != nil:
		return status.SecretPending, "is pending: " + f.Message
	case c.Issuing && lasted(c.IssuingSince, "secret.overdue"):
		return status.SecretOverdue, "has been waiting for its issuance since " + text.Time(c.IssuingSince)
	case c.Issuing:
		return status.SecretPending, "is being issued"
	case c.Content == certmanager.Empty && lasted(c.Created, "secret.overdue"):
		return status.SecretOverdue, "has had no certificate since its creation at " + text.Time(c.Created)
	case c.Content == certmanager.Empty, c.Content == certmanager.Foreign && !lasted(c.RenewalTime, "secret.overdue"):
		return status.SecretPending, "has no certificate from Chancery yet"
	case !c.RenewalDisabled && lasted(c.RenewalTime, "secret.overdue"):
		return status.SecretOverdue, "should have been renewed at " + text.Time(c.RenewalTime)
	case j.settled && due == secrets.StolenRoot:
		return status.SecretOverdue, "has missed a root rotation: " + string(due)
	}
	return status.SecretCurrent, ""
}

// idOf returns the SPIFFE ID of a Certificate, or "" if its name forms none.
func (j *judge) idOf(c *certmanager.Certificate) string {
	id, err := ca.SecretID(j.domain, c.Namespace, c.Name)
	if err != nil {
		return ""
	}
	return id.String()
}

// isRevoked reports whether a Certificate's identity is revoked, so that it is meant to get no certificate.
func (j *judge) isRevoked(c *certmanager.Certificate) bool { return j.revoked.Identity(j.idOf(c)) }
