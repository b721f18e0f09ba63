package agents

import (
	"slices"

	"github.com/chancery-project/chancery/internal/api/syncwire"
)

// WithoutFollowedRoots names the connected agents that are too old to serve followed roots.
func (h *Hub) WithoutFollowedRoots() (names []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		if s.reported && s.reads&syncwire.ReadsFollowed == 0 {
			names = append(names, s.id+" at "+s.remote)
		}
	}
	slices.Sort(names)
	return names
}
