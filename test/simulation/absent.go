package simulation

import (
	"regexp"
	"time"
)

// This file checks that a rotation for a theft waits ten minutes for a disconnected agent, and no longer.

const (
	// leftBehind names the exception for the workloads of such an agent.
	leftBehind = "absent consumer"
	// absentWait is the wait that docs/operate/rotation.md promises.
	absentWait = 10 * time.Minute
)

// toldOfAbsent opens the window of leftBehind, if a command has announced that wait. It excuses nothing before the wait
// is over. The rotation is read from the server, because `downstream add --stolen` prints none.
func (s *sim) toldOfAbsent(c *site, started *rotation) {
	if started.AbsentUntil != nil {
		s.toldOfSkipping(leftBehind, c, reply{out: `"absentUntil"`})
		s.windows[len(s.windows)-1].from = time.Now().Add(absentWait - deliveryLag)
	}
}

var disconnectedSince = regexp.MustCompile(`disconnected since (\S+);`)

// checkAbsent fails if a healthy CA still waits for an agent that has long been disconnected.
func (s *sim) checkAbsent() {
	for _, c := range s.family() {
		if !s.outlastsAbsentWait(c) || !s.isSteady(c) || !s.refresh(c) || !s.outlastsAbsentWait(c) {
			continue
		}
		for _, g := range c.rotation.Rotation.closed() {
			for _, line := range g.Waiting {
				if m := disconnectedSince.FindStringSubmatch(line); m != nil && g.Name == "consumers" {
					if at, err := time.Parse(time.RFC3339, m[1]); err == nil && time.Since(at) > recoveryLag {
						s.fail("absent: awaited", "%s keeps a stolen root for %s", c.Name, line)
					}
				}
			}
		}
	}
}

// isSteady reports whether a site's servers have worked for long enough to tell that an agent is absent.
func (s *sim) isSteady(c *site) bool {
	return !s.disturbed(c) && time.Since(s.impaired[c]) > recoveryLag
}

// outlastsAbsentWait reports whether a site's rotation is for a theft, and should have left absent consumers behind.
func (s *sim) outlastsAbsentWait(c *site) bool {
	r := c.rotation.Rotation
	if r == nil || r.Reason != "compromised" || r.Deadline != nil || r.Paused != nil || s.inWindow("wrong clock") {
		return false
	}
	stolen := s.withdrawalOf(r.FromRoot)
	return stolen != nil && time.Since(later(stolen.since, r.Started)) > absentWait+statusLag &&
		time.Since(r.PhaseSince) > recoveryLag
}
