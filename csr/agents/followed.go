package agents

import "slices"

// readsFollowed is the bit of SyncRequest.reads for Bundle.followed_roots.
const readsFollowed = 16

// WithoutFollowedRoots names the connected agents that are too old to serve followed roots.
func (h *Hub) WithoutFollowedRoots() (names []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		if s.reported && s.reads&readsFollowed == 0 {
			names = append(names, s.id+" at "+s.remote)
		}
	}
	slices.Sort(names)
	return names
}
