package kube

// Trouble is Failures.
//
// Deprecated: use Failures.
func (c *Controller) Trouble() map[string]error { return c.Failures() }
