package simulation

import (
	"slices"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file sets wrong clocks, and knows what docs/operate/outages.md allows them to cause.

func (s *sim) setClock(args []string) bool {
	c, h := s.host(args[0])
	if h == nil || h.Clock.Offset() != 0 {
		return false
	}
	h.Clock.Set(s.duration(args[1]))
	f := &fault{name: "set-clock " + h.Name, site: c, host: h, lag: recoveryLag, end: func() { h.Clock.Set(0) }}
	// An agent that is killed under a wrong clock cannot replace what it has served until it runs again.
	open := func() bool { return h.Clock.Offset() != 0 || s.killed(h) }
	s.windows = append(s.windows, window{name: f.name, open: open, after: recoveryLag})
	return s.begin(f, args[2])
}

// hasClockAhead reports whether a server's clock is ahead. The operator then lets it create no root, which would be of
// no use until its validity begins, as docs/operate/outages.md says.
func (c *site) hasClockAhead() bool {
	return slices.ContainsFunc(c.Replicas, func(r *world.Replica) bool { return r.Clock.Offset() > 0 })
}

// mistimed reports whether a host's clock is wrong, or was corrected less than recoveryLag ago.
func (s *sim) mistimed(h *world.Host) bool { return s.inWindow("set-clock " + h.Name) }

// mistimedCA reports that of a site's servers, and of those of its parent, which sign its issuer and relay its CRLs.
func (s *sim) mistimedCA(c *site) bool {
	own := slices.ContainsFunc(c.Replicas, func(r *world.Replica) bool { return s.mistimed(r.Host) })
	return own || (c.parent != nil && s.mistimedCA(c.parent))
}

// causedByClock reports whether a wrong clock of the prover, the verifier or one of their CAs explains a violation.
func (s *sim) causedByClock(v violation) bool {
	affected := func(w *workload) bool { return s.mistimed(w.Agent.Host) || s.mistimedCA(w.site) }
	switch {
	case v.is(world.ErrNoSVID, world.ErrExpired, world.ErrRevoked): // its SVID has wrong dates, or is not renewed
		return affected(v.prover)
	case v.lacksTrust(): // a root or a CRL has wrong dates, or an agent is cut off
		return affected(v.prover) || affected(v.verifier)
	case v.reason == still: // the news does not arrive
		return affected(v.verifier) || s.mistimedCA(v.withdrawal.site)
	case v.reason == again: // an agent serves no CRLs while one is not yet valid; a root or a key never comes back
		return v.withdrawal.what == "certificate" && len(v.verifier.X509().CRLs) == 0 && affected(v.verifier)
	case v.reason == issuing: // the token is older than its date
		return v.token && s.mistimedCA(v.prover.site)
	}
	return false
}

// updateClockWindows starts the last part of the windows of corrected clocks, even if no violation asks for them.
func (s *sim) updateClockWindows() {
	for _, c := range s.sites {
		for _, h := range c.hosts() {
			s.mistimed(h)
		}
	}
}
