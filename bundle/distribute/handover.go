package distribute

import "context"

// Current returns the version of the document whose roots and CRLs are sent to agents in a form that they accept, or 0
// while some are not. It blocks while those are being signed.
func (d *Distributor) Current() uint64 {
	version := d.manager.Current()
	d.sent.mu.Lock()
	defer d.sent.mu.Unlock()
	if public, _ := d.source.Key(); public != nil && d.sent.bundle == nil {
		return 0
	}
	return version
}

// Retry tries to publish now, instead of after the delay that follows a failure.
func (d *Distributor) Retry(ctx context.Context) {
	select {
	case <-d.manager.Refreshed():
		_ = d.manager.Refresh(ctx) // Run reports a failure
	default: // Run makes the first attempt, once it has the siblings' CRLs
	}
}
