package health

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// Thresholds. The shares are of a certificate's lifetime that is left. Chancery renews at half of the lifetime, so a
// 7-day issuer or a 24-hour server certificate always has at least 2/5 left. cert-manager renews with a third left, so
// plugged-in files warn only below a quarter.
const (
	warnShare     = 1.0 / 3
	warnFiles     = 1.0 / 4
	criticalShare = 1.0 / 10
	// An issuer is renewed at half of its lifetime, with a retry every minute. It is overdue a twentieth later.
	overdueShare = 1.0 / 20
	minOverdue   = 5 * time.Minute
)

// caChain judges the certificates of a CA, and the server's own.
type caChain struct {
	at        moment
	certs     []Certificate
	renewedBy string    // see State.RenewedBy
	maxTTL    float64   // of a leaf, in seconds
	rotation  *Rotation // nil if none is in progress
}

// judge returns the findings of all certificates.
func (ch caChain) judge() (all []Finding) {
	for i := range ch.certs {
		c := &ch.certs[i]
		all = slices.Concat(all, ch.judgeCertificate(c), ch.judgeTaint(c), judgeForm(c))
	}
	return all
}

// judgeCertificate reports a certificate that has expired, is not yet valid, or is running out.
func (ch caChain) judgeCertificate(c *Certificate) []Finding {
	now := ch.at.now
	left := c.NotAfter.Sub(now)
	switch {
	case c.Kind == KindRoot && !c.InUse && left <= 0:
		return []Finding{Found("root.ended", Warning, c.Name(), "is still trusted although it expired %s ago, at %s",
			Span(-left), text.Time(c.NotAfter))}
	case !c.InUse:
		return nil // nothing new is signed under it, so it may expire
	case now.Before(c.NotBefore):
		return []Finding{Found("certificate.not-begun", Critical, c.Name(), "becomes valid in %s, at %s",
			Span(-now.Sub(c.NotBefore)), text.Time(c.NotBefore))}
	case left <= 0 && !ch.at.running && c.Kind == KindIssuer && ch.renewedBy == RenewedByParent:
		return []Finding{Found("certificate.ended", Warning, c.Name(),
			"expired %s ago, at %s; the server requests a new one from its parent at start",
			Span(-left), text.Time(c.NotAfter))}
	case left <= 0 && !ch.at.running && c.Kind == KindIssuer && ch.renewedBy == RenewedByServer:
		return []Finding{Found("certificate.ended", Warning, c.Name(),
			"expired %s ago, at %s; the server creates a new one at start", Span(-left), text.Time(c.NotAfter))}
	case left <= 0:
		return []Finding{Found("certificate.ended", Critical, c.Name(), "expired %s ago, at %s",
			Span(-left), text.Time(c.NotAfter))}
	}
	return ch.judgeLifetime(c, left)
}

// judgeLifetime reports a valid certificate in the active chain that has too little time left, or whose renewal is
// overdue.
func (ch caChain) judgeLifetime(c *Certificate, left time.Duration) []Finding {
	lifetime := c.lifetime()
	selfRenewed := ch.renewedBy == RenewedByServer
	warnBelow := warnShare
	if ch.renewedBy == RenewedByFiles && c.Kind != KindServer {
		warnBelow = warnFiles
	}
	share := left.Seconds() / usableLifetime(c.Kind, lifetime).Seconds()
	problem := fmt.Sprintf("has %s left, %.0f %% of its lifetime; it expires at %s",
		Span(left), 100*share, text.Time(c.NotAfter))
	if need := ch.minRootLifetime(); c.Kind == KindRoot && selfRenewed && left < need {
		return []Finding{Found("root.too-short", Critical, c.Name(),
			"%s, sooner than a new issuer and its certificates need (%s)", problem, Span(need))}
	}
	if share < criticalShare {
		return []Finding{Found("certificate.ending", Critical, c.Name(), "%s", problem)}
	}
	// An issuer is due at half of its lifetime. For a 7-day issuer, that is after 3.5 days, and it is overdue 8.4 hours
	// later.
	late := ch.at.now.Sub(c.NotBefore.Add(lifetime / 2))
	allowed := max(minOverdue, time.Duration(overdueShare*float64(lifetime)))
	// After downtime or a jump of the clock, the rotation starts late. It gets the same allowance from its own start.
	renewing := ch.rotation != nil && ch.rotation.Kind == KindIssuer &&
		ch.at.now.Sub(ch.rotation.Started).Abs() <= allowed
	if c.Kind == KindIssuer && selfRenewed && ch.at.running && late > allowed && !renewing && !ch.at.starting {
		return []Finding{Found("issuer.overdue", Critical, c.Name(), "should have been renewed %s ago, and %s",
			Span(late), problem)}
	}
	if share < warnBelow {
		return []Finding{Found("certificate.ending", Warning, c.Name(), "%s", problem)}
	}
	return nil
}

// minRootLifetime returns the lifetime that a root must have left to cover a new issuer and the last leaf that it
// signs.
func (ch caChain) minRootLifetime() time.Duration {
	need := time.Duration(ch.maxTTL * float64(time.Second))
	for i := range ch.certs {
		if c := &ch.certs[i]; c.Kind == KindIssuer && c.InUse {
			need += c.lifetime()
		}
	}
	return need
}

// renewalDue reports whether the active issuer is past half of its lifetime.
func (ch caChain) renewalDue() bool {
	for i := range ch.certs {
		if c := &ch.certs[i]; c.Kind == KindIssuer && c.InUse && ch.at.now.After(c.NotBefore.Add(c.lifetime()/2)) {
			return true
		}
	}
	return false
}

// judgeTaint reports an authority with a compromised key, until its certificate expires.
func (ch caChain) judgeTaint(c *Certificate) []Finding {
	if c.Tainted == nil || ch.at.now.After(c.NotAfter) {
		return nil
	}
	effect := "and its leaves are accepted as long as its root is trusted"
	switch {
	case c.Kind == KindRoot && c.InUse:
		effect = "and is still trusted, and the active issuer is under it"
	case c.Kind == KindRoot:
		effect = "and is still trusted"
	case c.InUse:
		effect = "and still signs"
	}
	return []Finding{Found("authority.tainted", Critical, c.Name(), "has been tainted since %s, %s%s",
		text.Time(*c.Tainted), effect, ch.exposure())}
}

// exposure returns the end of a finding about a tainted authority: how long its root stays trusted. It returns "" if
// that is unknown.
func (ch caChain) exposure() string {
	r := ch.rotation
	if r == nil || r.TrustedUntil == nil {
		return ""
	}
	return "; the root stays trusted for up to " + Span(max(0, r.TrustedUntil.Sub(ch.at.now))) + " more"
}

// judgeForm reports a CA certificate of the active chain that strict verifiers reject.
func judgeForm(c *Certificate) []Finding {
	cert, err := x509.ParseCertificate(c.DER)
	if err != nil || !c.InUse || c.Kind == KindServer {
		return nil
	}
	if why := pki.StrictRejection(cert); why != "" {
		return []Finding{Found("chain.weak", Warning, c.Name(), "is weak: %s", why)}
	}
	return nil
}
