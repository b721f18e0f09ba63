package policies

import "time"

// Trouble is Failures.
//
// Deprecated: use Failures.
func (w *Watcher) Trouble(long time.Duration) (all []string) { return w.Failures(long) }
