package health

import "time"

// moment is when a State was taken, and where the server then was in its life. Most checks depend on it.
type moment struct {
	now      time.Time
	started  *time.Time // nil if unknown
	running  bool       // false if the state was read from files
	starting bool       // see State.Starting
	wasReady bool       // at any time since startup
}

func momentOf(s *State) moment {
	return moment{now: s.Time, started: s.Started, running: s.Running, starting: s.Starting(), wasReady: s.WasReady}
}

// unlessStarting lowers a severity to Warning while the server starts and has not been ready yet.
func (at moment) unlessStarting(x Severity) Severity {
	if at.starting && !at.wasReady {
		return Warning
	}
	return x
}
