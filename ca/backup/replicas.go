package backup

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
)

// keepReplicas carries two kinds of replicas over from the other state, p.other, to the result of a restore, p.d:
//
//   - Those that were declared dead, because their status records hold revoked certificates.
//   - Those that have taken the name of a replica in the backup. A restore does not bring back a lost disk, and the
//     server on the new disk does not start while the state lists another issuance log under its name.
//
// Any other replica registers again when it starts. Each keeps the later expiry of what it has signed for Secrets.
func keepReplicas(p *pair) {
	if p.relation.Precedes() || p.relation == Unrelated {
		return
	}
	d := p.d
	theirs := slices.Clone(p.other.Logs)
	for i := range theirs {
		if d.Format < document.FormatSecrets { // the backup's format cannot store it
			theirs[i].SecretsUntil = time.Time{}
		}
	}
	indexOf := func(id uint32) int {
		return slices.IndexFunc(d.Logs, func(l document.LogState) bool { return l.ID == id })
	}
	for _, successor := range (&document.Document{Logs: theirs}).Live() {
		lost := slices.IndexFunc(d.Logs, func(l document.LogState) bool {
			return l.Replica == successor.Replica && l.DeclaredDead == nil
		})
		if lost >= 0 && indexOf(successor.ID) < 0 {
			d.Logs[lost].DeclaredDead = new(p.now.UTC())
			d.Logs = append(d.Logs, successor)
			p.keep("the replacement of replica %s", successor.Replica)
		}
	}
	for _, l := range theirs {
		if i := indexOf(l.ID); i >= 0 {
			d.Logs[i].SecretsUntil = clock.Later(d.Logs[i].SecretsUntil, l.SecretsUntil)
		}
	}
	for _, dead := range theirs {
		switch i := indexOf(dead.ID); {
		case dead.DeclaredDead == nil:
		case i < 0 && len(d.Logs) < document.MaxReplicas/2: // leave room for new replicas
			d.Logs = append(d.Logs, dead)
		case i >= 0 && d.Logs[i].DeclaredDead == nil:
			d.Logs[i] = dead
			p.keep("that replica %s was forgotten", dead.Replica)
		}
	}
}

// retireReplicas declares every replica dead after a theft, which ends its issuance log. Each server registers anew
// when it starts.
func retireReplicas(t *stolenState) {
	for i := range t.d.Logs {
		l := &t.d.Logs[i]
		l.DeclaredDead = cmp.Or(l.DeclaredDead, new(t.By.Time))
	}
}
