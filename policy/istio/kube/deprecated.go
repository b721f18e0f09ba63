package kube

import "time"

// Trouble is Failures.
//
// Deprecated: use Failures.
func (r *Reader) Trouble(long time.Duration) (all []string) { return r.Failures(long) }
