package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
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

	slowKey      = time.Second
	startupGrace = 30 * time.Second

	shortCRL    = 3 * 24 * time.Hour // a 7-day CRL is renewed with 3.5 days left
	criticalCRL = 24 * time.Hour
	failCRL     = 5 * time.Minute // a failed update is retried every 30 s
)

// Judge returns the findings of a CA, the worst first.
func Judge(s *State) []Finding {
	all := slices.DeleteFunc(s.judge(), func(f Finding) bool { return f.Severity == Unknown })
	Sort(all)
	return all
}

// Pending describes what Judge does not report yet: what has not been checked since the server started, and failures
// that may still pass by themselves. A server is known to be healthy only if it has no findings and nothing is pending.
func Pending(s *State) (lines []string) {
	for _, f := range s.judge() {
		if f.Severity == Unknown {
			lines = append(lines, f.Sentence())
		}
	}
	for _, why := range s.Retrying {
		lines = collect.AppendNew(lines, "being retried: "+OneLine(why))
	}
	return lines
}

// judge returns the findings and the unknown results.
func (s *State) judge() (all []Finding) {
	all = append(all, s.judgeServer()...)
	if s.IssuerFiles != "" {
		all = append(all, Found("issuer-files.unusable", Warning, "issuer files",
			"were rejected, and the last good issuer stays in use: %s", s.IssuerFiles))
	}
	for i := range s.Certs {
		all = append(all, s.judgeCertificate(&s.Certs[i])...)
		all = append(all, s.judgeTaint(&s.Certs[i])...)
		all = append(all, judgeForm(&s.Certs[i])...)
	}
	for i := range s.Keys {
		all = append(all, s.judgeKey(&s.Keys[i])...)
	}
	return s.withReported(slices.Concat(all,
		s.judgeStore(), s.judgeLogs(), JudgeCapacity(s.Capacity), JudgeCapacity(s.AgentCapacity), s.judgeCRLs(),
		s.judgeRotation(), s.judgeFederation(), s.judgeJWT(), s.judgeSPIRE(), s.judgeClusters(), s.judgeKubernetes(),
		s.judgePolicies(), s.judgeRequests()))
}

// Starting reports whether the server started too recently for its first checks, its agents and the other replicas to
// have reported.
func (s *State) Starting() bool { return s.Started != nil && s.Time.Sub(*s.Started) < startupGrace }

// unlessStarting lowers a severity to Warning while the server starts and has not been ready yet.
func (s *State) unlessStarting(x Severity) Severity {
	if s.Starting() && !s.WasReady {
		return Warning
	}
	return x
}

// judgeServer reports a server that is not ready, has no active issuer, or cannot use its bundle key.
func (s *State) judgeServer() (all []Finding) {
	if s.NotReady != "" {
		all = append(all, Found("server.not-ready", s.unlessStarting(Critical), "server of "+s.TrustDomain,
			"cannot issue: %s", s.NotReady))
	}
	signs := func(c Certificate) bool { return c.InUse && (c.Kind == KindIssuer || c.Kind == KindRoot) }
	if s.Document != nil && !slices.ContainsFunc(s.Certs, signs) {
		all = append(all, Found("issuer.missing", Critical, "trust domain "+s.TrustDomain, "has no active issuer"))
	}
	return append(all, s.judgeBundleKey()...)
}

// judgeCertificate reports a certificate that has expired, is not yet valid, or is running out.
func (s *State) judgeCertificate(c *Certificate) []Finding {
	now := s.Time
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
	case left <= 0 && !s.Running && c.Kind == KindIssuer && s.RenewedBy == RenewedByParent:
		return []Finding{Found("certificate.ended", Warning, c.Name(),
			"expired %s ago, at %s; the server requests a new one from its parent at start",
			Span(-left), text.Time(c.NotAfter))}
	case left <= 0 && !s.Running && c.Kind == KindIssuer && s.RenewedBy == RenewedByServer:
		return []Finding{Found("certificate.ended", Warning, c.Name(),
			"expired %s ago, at %s; the server creates a new one at start", Span(-left), text.Time(c.NotAfter))}
	case left <= 0:
		return []Finding{Found("certificate.ended", Critical, c.Name(), "expired %s ago, at %s",
			Span(-left), text.Time(c.NotAfter))}
	}
	return s.judgeLifetime(c, left)
}

// judgeLifetime reports a valid certificate in the active chain that has too little time left, or whose renewal is
// overdue.
func (s *State) judgeLifetime(c *Certificate, left time.Duration) []Finding {
	lifetime := c.lifetime()
	selfRenewed := s.RenewedBy == RenewedByServer
	warnBelow := warnShare
	if s.RenewedBy == RenewedByFiles && c.Kind != KindServer {
		warnBelow = warnFiles
	}
	share := left.Seconds() / usableLifetime(c.Kind, lifetime).Seconds()
	problem := fmt.Sprintf("has %s left, %.0f %% of its lifetime; it expires at %s",
		Span(left), 100*share, text.Time(c.NotAfter))
	if need := s.minRootLifetime(); c.Kind == KindRoot && selfRenewed && left < need {
		return []Finding{Found("root.too-short", Critical, c.Name(),
			"%s, sooner than a new issuer and its certificates need (%s)", problem, Span(need))}
	}
	if share < criticalShare {
		return []Finding{Found("certificate.ending", Critical, c.Name(), "%s", problem)}
	}
	// An issuer is due at half of its lifetime. For a 7-day issuer, that is after 3.5 days, and it is overdue 8.4 hours
	// later.
	late := s.Time.Sub(c.NotBefore.Add(lifetime / 2))
	allowed := max(minOverdue, time.Duration(overdueShare*float64(lifetime)))
	// After downtime or a jump of the clock, the rotation starts late. It gets the same allowance from its own start.
	renewing := s.Rotation != nil && s.Rotation.Kind == KindIssuer && s.Time.Sub(s.Rotation.Started).Abs() <= allowed
	if c.Kind == KindIssuer && selfRenewed && s.Running && late > allowed && !renewing && !s.Starting() {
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
func (s *State) minRootLifetime() time.Duration {
	need := time.Duration(s.MaxTTL * float64(time.Second))
	for i := range s.Certs {
		if c := &s.Certs[i]; c.Kind == KindIssuer && c.InUse {
			need += c.lifetime()
		}
	}
	return need
}

// judgeKey reports a private key that fails, is slow, or is not being checked.
func (s *State) judgeKey(k *Key) []Finding {
	severity := CriticalIf(strings.HasPrefix(k.Name, KindIssuer+" ")) // a root key is needed only for the next issuer
	subject := "key of " + k.Name
	switch {
	case k.Unknown != "":
		return []Finding{Found("unchecked", Warning, subject, "could not be checked: %s", k.Unknown)}
	case k.Error != "":
		return []Finding{Found("key.failed", severity, subject, "(%s) cannot sign: %s", k.Store, k.Error)}
	case k.Waiting != nil && s.Time.Sub(*k.Waiting) > Grace("key.slow"):
		return []Finding{Found("key.slow", Warning, subject, "(%s) has not responded for %s",
			k.Store, Span(s.Time.Sub(*k.Waiting)))}
	case k.SignSeconds > slowKey.Seconds():
		return []Finding{Found("key.slow", Warning, subject, "(%s) took %.1f s for a signature", k.Store,
			k.SignSeconds)}
	case s.Running && k.Waiting == nil && s.checkOverdue(k):
		return []Finding{Found("key.unwatched", Warning, subject, "was not checked within the last %s",
			Span(Grace("key.unwatched")))}
	case s.Running && k.Checked == nil:
		return []Finding{Found("key.unwatched", Unknown, subject, "has not been checked yet")}
	}
	return nil
}

// checkOverdue reports whether a running server should have checked a key again, or for the first time.
func (s *State) checkOverdue(k *Key) bool {
	if k.Checked == nil {
		return !s.Starting()
	}
	return s.Time.Sub(*k.Checked) > Grace("key.unwatched")
}

// judgeLogs reports problems with the audit log, the issuance log and their disks.
func (s *State) judgeLogs() (all []Finding) {
	all = append(all, judgeStorage(s.Storage, s.Time)...)
	if a := s.AuditLog; a != nil {
		if a.Error != "" {
			all = append(all, Found("audit-log.failed", Critical, "audit log "+a.Path, "cannot be written: %s",
				a.Error))
		}
		if a.Moved {
			all = append(all, Found("audit-log.moved", Critical, "audit log "+a.Path,
				"is not the file that the server writes to"))
		}
	}
	l := s.IssuanceLog
	if l == nil {
		return all
	}
	subject := "issuance log " + l.Dir
	late := l.Size > l.Covered && l.Sequenced != nil && s.Time.Sub(*l.Sequenced) > Grace("issuance-log.late")
	switch {
	case l.Error != "":
		all = append(all, Found("issuance-log.failed", Critical, subject, "cannot be written: %s", l.Error))
	case l.CheckpointError != "":
		all = append(all, Found("issuance-log.late", Warning, subject, "has %s waiting for a checkpoint: %s",
			text.Count(l.Size-l.Covered, "entry"), l.CheckpointError))
	case late:
		all = append(all, Found("issuance-log.late", Warning, subject, "has had %s waiting for a checkpoint for %s",
			text.Count(l.Size-l.Covered, "entry"), Span(s.Time.Sub(*l.Sequenced))))
	}
	return all
}

// judgeCRLs reports CRLs that are missing, incomplete or overdue, and agents that have not acknowledged them.
func (s *State) judgeCRLs() (all []Finding) {
	c := s.CRLs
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
		failing := s.Time.Sub(*cmp.Or(c.Failing, &s.Time))
		all = append(all, Lasted(failing, Found("crl.stale", CriticalIf(failing >= failCRL), subject,
			"has not been updated for %s: %s", Span(failing), c.Error))...)
	}
	if due := c.Due; due != nil && len(c.Off) == 0 && !s.Starting() {
		if left := due.Sub(s.Time); left < shortCRL {
			all = append(all, Found("crl.stale", CriticalIf(left < criticalCRL), subject,
				"has an overdue CRL whose next update is in %s, at %s", Span(left), text.Time(*due)))
		}
	}
	if n := c.Agents - min(c.Agents, c.Acknowledged); n > 0 && c.Published != nil &&
		s.Time.Sub(*c.Published) >= Grace("crl.unacknowledged") {
		all = append(all, Found("crl.unacknowledged", Warning, subject,
			"has %d of %s without the roots and CRLs of %s ago", n, text.Count(c.Agents, "connected agent"),
			Span(s.Time.Sub(*c.Published))))
	}
	return all
}

// judgeClusters reports the clusters whose tokens the server cannot verify.
func (s *State) judgeClusters() (all []Finding) {
	anyReady := slices.ContainsFunc(s.Clusters, func(c Cluster) bool { return c.NotReady == "" })
	for _, c := range s.Clusters {
		switch {
		case c.NotReady == "" && c.LacksSigningKey:
			all = append(all, Found("cluster.token-keys", Critical, "cluster "+c.Name,
				"signs tokens with a key that its key set lacks"))
		case c.NotReady == "":
		case c.WasReady && anyReady:
			all = append(all, Found("cluster.lost", Warning, "cluster "+c.Name, "is no longer ready: %s", c.NotReady))
		case c.WasReady:
			all = append(all, Found("cluster.lost", Critical, "cluster "+c.Name,
				"is no longer ready, and no other cluster is: %s", c.NotReady))
		default:
			all = append(all, Found("cluster.not-ready", s.unlessStarting(Critical), "cluster "+c.Name,
				"has not been ready since the start: %s", c.NotReady))
		}
	}
	return all
}

// The outcomes from package csr that indicate a fault of the server, not of the caller.
const (
	internal = "INTERNAL"
	busy     = "BUSY"
)

// judgeRequests reports recent requests that failed because of the server.
func (s *State) judgeRequests() (all []Finding) {
	if s.Requests == nil {
		return nil
	}
	if n := s.Requests.Reasons[busy].Minute; n > 0 {
		all = append(all, Found("requests.busy", Warning, "requests",
			"%s rejected in the last minute because of overload", text.Phrase(n, "was", "were")))
	}
	if n := s.Requests.Reasons[internal].Hour; n > 0 {
		all = append(all, Found("requests.internal", Warning, "requests",
			"%d failed with an internal error in the last hour", n))
	}
	return all
}

// Span formats an age or a remaining time in at most two units.
func Span(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 0:
		return "-" + Span(-d)
	case d >= 10*day:
		return fmt.Sprintf("%d d", d/day)
	}
	return text.Duration(d)
}
