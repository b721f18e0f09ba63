package health

import (
	"cmp"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// Thresholds for CRLs.
const (
	shortCRL    = 3 * 24 * time.Hour // a 7-day CRL is renewed with 3.5 days left
	criticalCRL = 24 * time.Hour
	failCRL     = 5 * time.Minute // a failed update is retried every 30 s
)

// CRLs is the state of revocations and of their delivery to agents.
type CRLs struct {
	Off          []string   `json:"off,omitempty"`   // why there are none
	Stale        []string   `json:"stale,omitempty"` // what they lack
	Error        string     `json:"error,omitempty"` // why the last update failed
	Failing      *time.Time `json:"failingSince,omitempty"`
	NextUpdate   *time.Time `json:"ends,omitempty"` // the earliest next update
	Due          *time.Time `json:"due,omitempty"`  // the same, of the CRLs that their issuer outlives
	Revocations  uint64     `json:"revocations"`
	Certificates uint64     `json:"certificates"` // revoked and not yet expired
	Agents       uint32     `json:"agents"`
	Acknowledged uint32     `json:"agentsUpToDate"`
	Published    *time.Time `json:"published,omitempty"` // when roots and CRLs were last sent
}

// judgeCRLs reports CRLs that are missing, incomplete or overdue, and agents that have not acknowledged them.
func judgeCRLs(c *CRLs, at moment) (all []Finding) {
	if c == nil {
		return nil
	}
	const subject = "revocation"
	for _, why := range c.Off {
		all = append(all, Found("crl.off", Warning, subject, "publishes no CRL: %s", why))
	}
	for _, what := range c.Stale {
		all = append(all, Found("crl.incomplete", Warning, subject, "has an incomplete CRL: %s", what))
	}
	if c.Error != "" {
		failing := at.now.Sub(*cmp.Or(c.Failing, &at.now))
		all = append(all, Lasted(failing, Found("crl.stale", CriticalIf(failing >= failCRL), subject,
			"has not been updated for %s: %s", Span(failing), c.Error))...)
	}
	if due := c.Due; due != nil && len(c.Off) == 0 && !at.starting {
		if left := due.Sub(at.now); left < shortCRL {
			all = append(all, Found("crl.stale", CriticalIf(left < criticalCRL), subject,
				"has an overdue CRL whose next update is in %s, at %s", Span(left), text.Time(*due)))
		}
	}
	if n := c.Agents - min(c.Agents, c.Acknowledged); n > 0 && c.Published != nil &&
		at.now.Sub(*c.Published) >= Grace("crl.unacknowledged") {
		all = append(all, Found("crl.unacknowledged", Warning, subject,
			"has %d of %s without the roots and CRLs of %s ago", n, text.Count(c.Agents, "connected agent"),
			Span(at.now.Sub(*c.Published))))
	}
	return all
}
