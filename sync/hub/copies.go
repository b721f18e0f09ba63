package hub

import (
	"fmt"
	"slices"
	"time"
)

const (
	// lingerTime bounds how long a stream outlasts its agent. The server's keepalives close it within 80 s.
	lingerTime = 2 * time.Minute
	// handoverTime bounds how long requests arrive on a stream after its agent has opened the next.
	handoverTime = 10 * time.Second
)

// copiedMachines describes the enrollments that two running agents use. The caller holds the hub's lock.
//
// Two streams with one enrollment do not prove that, because an agent that reconnects leaves its old stream open for a
// while. They count as two agents only if the older stream still brought requests more than handoverTime after the
// newer one opened, or if both have been open for more than lingerTime.
func copiedMachines(streams streamSet) (lines []string) {
	byEnrollment := map[string][]*stream{}
	for s := range streams {
		if uid := s.origin.MachineUID; uid != "" && s.reported {
			byEnrollment[uid] = append(byEnrollment[uid], s)
		}
	}
	for _, all := range byEnrollment {
		slices.SortFunc(all, func(a, b *stream) int { return a.opened.Compare(b.opened) })
		for i, next := range all[1:] {
			if s := all[i]; s.heard.Sub(next.opened) > handoverTime || time.Since(next.opened) > lingerTime {
				lines = append(lines, fmt.Sprintf("machine %s at %s and %s", s.origin.Machine, s.remote, next.remote))
				break
			}
		}
	}
	slices.Sort(lines)
	return lines
}

// LastingEnrollment returns the UID of a machine's enrollment if the agent's stream is older than lingerTime. Any
// earlier stream of the same agent has closed by then. For a younger stream it returns "".
func (a Agent) LastingEnrollment() string {
	if a.stream == nil || time.Since(a.stream.opened) <= lingerTime {
		return ""
	}
	return a.Origin.MachineUID
}
