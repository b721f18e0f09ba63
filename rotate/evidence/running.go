package evidence

import (
	"slices"
	"time"
)

// LiveHoldings is Holdings for the clients in pods that renew by themselves. It omits those whose identity is revoked,
// and those whose pod, or whose workload on a node, is known to be gone.
func (l *Ledger) LiveHoldings(now time.Time) []Holding {
	l.mu.Lock()
	isRunning := l.running
	l.mu.Unlock()
	return slices.DeleteFunc(l.Holdings(now), func(h Holding) bool {
		if !h.Client.Renews || h.Client.CallerPod == "" {
			return true
		}
		if isRunning == nil {
			return false
		}
		running, known := isRunning(*h.Client)
		return known && !running
	})
}
