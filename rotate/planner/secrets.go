package planner

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

// secretSteps are the three renewals with which a root rotation moves each Secret.
var secretSteps = []struct {
	phase document.Phase
	gets  string
}{
	{document.PhaseDistribute, "both roots"},
	{document.PhaseReissue, "a certificate under the new root"},
	{document.PhaseRetire, "the new root alone"},
}

// secretWaits returns what the gate secrets will wait for.
func (rd *Readers) secretWaits(q Request, now time.Time) (f foreseen) {
	if !rd.changesSecrets(q) {
		return nil
	}
	secrets := rd.config.Secrets
	round, obstacles := secrets.Foresee(q.Reason.Urgent(), q.Reason == document.ReasonCompromised, now)
	for _, step := range secretSteps {
		w := f.add(step.phase, phases.GateSecrets, "cert-manager gives %s %s", text.Count(secrets.Count(), "Secret"),
			step.gets)
		w.Lasts = round
		w.Remedy = "let cert-manager renew them"
		for _, o := range obstacles {
			o.Phase = string(step.phase)
			o.Gate = phases.GateSecrets
			if step.phase != document.PhaseDistribute { // the next window depends on when the phase begins
				o.Until = time.Time{}
			}
			f = append(f, &o)
		}
	}
	return f
}

// secretNotes counts the Secrets for a plan. With `certManager` off, it names those that the rotation cannot reach.
func (rd *Readers) secretNotes(doc *document.Document, q Request, now time.Time) []string {
	var until time.Time
	for _, l := range doc.Logs {
		until = clock.Later(until, l.SecretsUntil)
	}
	if rd.config.Secrets == nil && q.replacesRoot() && until.After(now) {
		return []string{"certManager is off, so the rotation leaves behind any Secret that still has a certificate of " +
			"this CA; those may be valid until " + text.Time(until)}
	}
	if !rd.changesSecrets(q) {
		return nil
	}
	return []string{"cert-manager renews " + text.Count(rd.config.Secrets.Count(), "Secret") +
		" three times: for both roots, for a certificate under the new root, and for the new root alone"}
}

// planSecrets adds the renewals of Secrets to the planned phases.
func (rd *Readers) planSecrets(all []PlannedPhase, q Request, now time.Time) {
	for _, w := range rd.secretWaits(q, now) {
		for i := range all {
			p := &all[i]
			if string(p.Phase) != w.Phase || w.Lasts == 0 {
				continue
			}
			p.WaitsFor = append(slices.Clip(p.WaitsFor), w.Why)
			if p.Phase == document.PhaseDistribute {
				p.Least = max(p.Least, rd.floorOf(q).length)
			}
			p.Most = max(p.Most, p.Least) + w.Lasts
		}
	}
}
