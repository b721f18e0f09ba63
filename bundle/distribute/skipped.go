package distribute

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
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

// acknowledgedPhase is the rotation phase that the ledger's goal belongs to.
type acknowledgedPhase struct {
	mu       sync.Mutex
	rotation string // its ID; empty for none
	phase    document.Phase
	since    time.Time
	added    verifiers.Features // see phases.Added
}

// auditSkipped names the consumers that a rotation has just proceeded without, by an override or its deadline. Only
// this replica knows all of its own. It must be called before the ledger gets the goal of state.
func (d *Distributor) auditSkipped(state *document.DomainState) {
	was := &d.phase
	now := state.Rotation
	was.mu.Lock()
	defer was.mu.Unlock()
	added := was.added
	was.added = phases.Added(state)
	if now != nil && now.ID == was.rotation && now.Since.Equal(was.since) {
		return
	}
	var all []evidence.Laggard
	var omitted int
	if was.skipped(state, phases.GateConsumers) {
		all, omitted = d.ledger.Laggards(time.Now(), maxSkipped)
	}
	if added != 0 && was.skipped(state, phases.GateVerifiers) {
		unfit, more := d.ledger.Unfit(added, time.Now(), maxSkipped)
		all = append(all, unfit...)
		omitted += more
	}
	if len(all) > 0 {
		lines := collect.Map(all, evidence.Laggard.String)
		slices.Sort(lines)
		if omitted > 0 {
			lines = append(lines, fmt.Sprintf("and %d more", omitted))
		}
		for chunk := range slices.Chunk(lines, skippedPerRecord) {
			detail := fmt.Sprintf("rotation %s left phase %s without: %s",
				was.rotation, was.phase, strings.Join(chunk, "; "))
			d.config.Logger.Warn("the rotation proceeded without these consumers",
				"rotation", was.rotation, "phase", string(was.phase), "consumers", chunk)
			d.config.Log.AppendAsync(audit.Record{
				Event: audit.Admin, Actor: audit.ServerActor(d.config.Authority.ReplicaName()), Detail: detail,
			})
		}
	}
	was.rotation = ""
	if now != nil {
		was.rotation = now.ID
		was.phase = now.Phase
		was.since = now.Since
	}
}

// skipped reports whether the phase ended without the evidence of a gate.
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
