package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// holdMargin is how far ahead a live client is listed as lagging. It outlasts two missed status records.
const holdMargin = 4 * statusrecord.HeartbeatInterval

// target is a goal in the form that entries are compared with.
type target struct {
	generation uint64   // the bundle generation that consumers must have; 0 for any
	leave      []uint64 // the issuers whose certificates must be replaced, as delivered.IssuerKey
	now        int64    // milliseconds

	lifetime time.Duration // see Config.Lifetime

	from       string // the trust domain that a migration leaves
	pinnedOnly bool   // only the clients that ask for that domain by name count
	gated      bool   // a gate depends on the goal

	planned, live  bool // see document.Goal
	awaitDelivered bool // see Config.AwaitDelivered

	skips    bool // an admin's skips apply
	forecast bool // it is not the goal of the current phase
}

func newTarget(g document.Goal, c *Config, now time.Time) target {
	a := target{now: now.UnixMilli(), from: g.From, pinnedOnly: g.PinnedOnly, gated: !g.IsZero() && !g.Shown}
	a.skips = true
	if g.PinnedOnly {
		return a
	}
	a.lifetime = c.Lifetime
	a.planned = g.Planned
	a.live = g.Live
	a.awaitDelivered = g.Switching && c.AwaitDelivered
	a.generation = g.Generation
	for _, id := range g.Leave {
		a.leave = append(a.leave, Leaf{Issuer: id}.key())
	}
	return a
}

// isLeaving reports whether certificates of an issuer must be replaced. Issuer 0 may be any.
func (a *target) isLeaving(issuer uint64) bool {
	return issuer == 0 || slices.Contains(a.leave, issuer)
}

// oldExpiry returns the last expiry among the certificates that must be replaced, or 0 if none of them is still valid.
func (a *target) oldExpiry(all []leaf) (end uint32) {
	for _, x := range all {
		if a.isLeaving(x.issuer) {
			end = max(end, x.until)
		}
	}
	if int64(end)*1000 <= a.now || len(a.leave) == 0 {
		return 0
	}
	return end
}

// heldUntil returns until when a live client counts. It moves in steps, so that the status record does not change every
// second.
func (a *target) heldUntil() uint32 {
	return uint32(time.UnixMilli(a.now).Truncate(statusrecord.HeartbeatInterval).Add(holdMargin).Unix())
}

// mustRenew reports whether a client must renew again to reach the goal.
func (a *target) mustRenew(e *entry) bool {
	switch {
	case e.client.renewer.pins(a.from): // a renewal would not change its trust domain; see pinned.go
		return false
	case a.generation > 0:
		return e.minGeneration < a.generation
	}
	return slices.Contains(a.leave, e.issued[len(e.issued)-1].issuer)
}

// waitsFor reports whether a planned rotation waits for the program. An issuer rotation does not wait for one that is
// stuck: its old certificates stay valid, and the next rotation must be able to start.
func (a *target) waitsFor(p program) bool {
	mayReject := p.untested && a.generation > 0
	staysBehind := p.stuck && a.live && len(a.leave) > 0 && a.isLeaving(p.issuer)
	return a.planned && (mayReject || staysBehind)
}

// reportWouldHelp reports whether a connected agent lags because of an issued certificate that its next report would
// cover.
func (a *target) reportWouldHelp(e *entry) bool {
	if a.oldExpiry(e.issued) == 0 || a.now-e.issued[len(e.issued)-1].at <= deliveryTime.Milliseconds() {
		return false
	}
	return e.agent.connected()
}
