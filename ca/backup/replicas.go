package backup

import (
	"cmp"
	"slices"

	"github.com/chancery-project/chancery/ca/document"
)

// keepReplicas keeps the replicas that were declared dead, because their status records hold revoked certificates, and
// those that have taken their names. A restore does not bring back a lost disk, and the server on the new one does not
// start while the state lists another issuance log under its name. Any other replica registers again when it starts.
func keepReplicas(p *pair) {
	if p.relation.Precedes() || p.relation == Unrelated {
		return
	}
	d := p.d
	listed := func(id uint32) int {
		return slices.IndexFunc(d.Logs, func(l document.LogState) bool { return l.ID == id })
	}
	for _, next := range p.other.Live() {
		lost := slices.IndexFunc(d.Logs, func(l document.LogState) bool {
			return l.Replica == next.Replica && l.DeclaredDead == nil
		})
		if lost >= 0 && listed(next.ID) < 0 {
			d.Logs[lost].DeclaredDead = new(p.now.UTC())
			d.Logs = append(d.Logs, next)
			p.keep("the replacement of replica %s", next.Replica)
		}
	}
	for _, dead := range p.other.Logs {
		switch i := listed(dead.ID); {
		case dead.DeclaredDead == nil:
		case i < 0 && len(d.Logs) < document.MaxReplicas/2: // the rest is for those that start
			d.Logs = append(d.Logs, dead)
		case i >= 0 && d.Logs[i].DeclaredDead == nil:
			d.Logs[i] = dead
			p.keep("that replica %s was forgotten", dead.Replica)
		}
	}
}

// retireReplicas ends every replica's issuance log. Each server registers anew when it starts.
func retireReplicas(t *stolenState) {
	for i := range t.d.Logs {
		l := &t.d.Logs[i]
		l.DeclaredDead = cmp.Or(l.DeclaredDead, new(t.By.Time))
	}
}
