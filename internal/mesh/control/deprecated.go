package control

import "github.com/chancery-project/chancery/internal/health"

// Trouble summarizes the failing sources and invalid objects, or returns "".
//
// Deprecated: use Problems.
func (c *Controller) Trouble() string { return health.StatusOf(c.Problems).GetMeshError() }

// Failures returns the current failures, including those that Trouble does not report yet.
//
// Deprecated: use Problems.
func (c *Controller) Failures() []string { return health.StatusOf(c.Problems).GetRetrying() }
