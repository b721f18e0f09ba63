package distribute

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// Limits on the audit records of one phase.
const (
	maxSkipped       = 100_000
	skippedPerRecord = 50
)

// skipAuditor writes to the audit log which consumers a rotation has proceeded without. It is safe for concurrent use.
type skipAuditor struct {
	config *Config
	ledger *evidence.Ledger

	mu    sync.Mutex // guards phase
	phase acknowledgedPhase
}

// acknowledgedPhase is the rotation phase that the ledger's goal belongs to.
type acknowledgedPhase struct {
	rotation string // its ID; empty for none
	phase    document.Phase
	since    time.Time
	added    verifiers.Features // the certificate features that the rotation introduces
	absent   bool               // the rotation has skipped wait.AbsentConsumers
}

// audit names the consumers that a rotation has just proceeded without, by an override or its deadline. Each
// replica does so, because no other knows all of its consumers. It must be called before the ledger gets the goal of
// state.
func (a *skipAuditor) audit(state *document.DomainState) {
	previous := &a.phase
	current := state.Rotation
	a.mu.Lock()
	defer a.mu.Unlock()
	added := previous.added
	previous.added = phases.Added(state)
	a.auditAbsent(previous, current)
	if current != nil && current.ID == previous.rotation && current.Since.Equal(previous.since) {
		return
	}
	var all []evidence.Laggard
	var omitted int
	if previous.skipped(state, phases.GateConsumers) {
		all, omitted = a.ledger.Lagging.Laggards(time.Now(), maxSkipped)
	}
	if added != 0 && previous.skipped(state, phases.GateVerifiers) {
		unfit, more := a.ledger.Programs.Unfit(added, time.Now(), maxSkipped)
		all = append(all, unfit...)
		omitted += more
	}
	a.auditConsumers(previous, "left phase "+string(previous.phase), all, omitted)
	previous.rotation = ""
	if current != nil {
		previous.rotation = current.ID
		previous.phase = current.Phase
		previous.since = current.Since
	}
}

// auditAbsent names the absent consumers when a rotation begins to skip them.
func (a *skipAuditor) auditAbsent(previous *acknowledgedPhase, current *document.Rotation) {
	before := previous.absent
	previous.absent = slices.Contains(current.Skips(), wait.AbsentConsumers)
	if before || !previous.absent || current.ID != previous.rotation {
		return
	}
	all, _ := a.ledger.Lagging.Laggards(time.Now(), maxSkipped)
	absent := collect.Filter(all, func(l evidence.Laggard) bool { return l.Course().Absent })
	a.auditConsumers(previous, "goes on in phase "+string(previous.phase), absent, 0)
}

// auditConsumers records that a rotation has done something without some consumers.
func (a *skipAuditor) auditConsumers(p *acknowledgedPhase, done string, all []evidence.Laggard, omitted int) {
	lines := collect.Map(all, evidence.Laggard.String)
	slices.Sort(lines)
	if omitted > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", omitted))
	}
	for chunk := range slices.Chunk(lines, skippedPerRecord) {
		detail := fmt.Sprintf("rotation %s %s without: %s", p.rotation, done, strings.Join(chunk, "; "))
		a.config.Logger.Warn("the rotation proceeded without these consumers",
			"rotation", p.rotation, "phase", string(p.phase), "consumers", chunk)
		a.config.Log.AppendAsync(audit.Record{
			Event: audit.Admin, Actor: audit.ServerActor(a.config.Authority.ReplicaName()), Detail: detail,
		})
	}
}

// skipped reports whether an override let the phase end without the evidence of a gate. The rotation may have finished
// since.
func (p *acknowledgedPhase) skipped(state *document.DomainState, gate string) bool {
	r := state.Rotation
	if (r == nil || r.ID != p.rotation) && len(state.Past) > 0 {
		r = &state.Past[0].Rotation
	}
	return r != nil && r.ID == p.rotation && slices.ContainsFunc(r.Overrides, func(o document.Override) bool {
		coversGate := o.Gate == gate || o.Gate == document.OverrideAll
		return coversGate && o.Phase == p.phase && !o.Time.Before(p.since)
	})
}
