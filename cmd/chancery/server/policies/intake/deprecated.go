// Package intake forwards to internal/policies.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package intake

import (
	"github.com/chancery-project/chancery/internal/policies"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/jwt/fetch"
)

// Deprecated: Good is not supported API.
type Good = policies.LastGood

// Deprecated: Read is not supported API.
type Read = policies.ReadObjects

// Deprecated: Intake is not supported API.
type Intake = policies.Intake

// Deprecated: New is not supported API.
func New(a *attach.Attacher, f *fetch.Fetcher) *Intake {
	return policies.NewIntake(a, f)
}
