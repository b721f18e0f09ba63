package evidence

// WatchRoots sets the function that reports whether the roots of a client with FixedRoots can be read from its pod. If
// so, the restarts gate waits for that pod, and the ledger does not. The function must not block.
func (l *Ledger) WatchRoots(shown func(Client) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rootsVisible = shown
}

func (l *Ledger) isRunning(c *Client) (running, known bool) {
	if l.running == nil {
		return false, false
	}
	return l.running(*c)
}
