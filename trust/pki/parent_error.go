package pki

// InvalidParentError means that the roots and CRLs of a parent CA were rejected as a whole, and nothing was stored.
type InvalidParentError struct{ Err error }

// Error implements error.
func (e InvalidParentError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e InvalidParentError) Unwrap() error { return e.Err }
