package hub

import "slices"

// RecoveryKeys returns, by pin, the identities of the connected agents that report a recovery key other than the given
// ones.
func (h *Hub) RecoveryKeys(except []string) map[string][]string {
	byPin := map[string][]string{}
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		if s.recoveryKey != "" && !slices.Contains(except, s.recoveryKey) {
			byPin[s.recoveryKey] = append(byPin[s.recoveryKey], s.id)
		}
	}
	return byPin
}
