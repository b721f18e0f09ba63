package revocation

// Current returns the version of the document whose roots and CRLs are published in full, or 0 while the last Refresh
// has left something to do. It waits for a Refresh that is running.
func (m *Manager) Current() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.published == nil || m.dirty || m.numbers.waiting || !m.failing.IsZero() {
		return 0
	}
	return m.version
}
