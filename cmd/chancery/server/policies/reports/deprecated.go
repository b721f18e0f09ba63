// Package reports forwards to internal/server/policies/reports.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package reports

import (
	"github.com/chancery-project/chancery/csr/agents"
	"github.com/chancery-project/chancery/internal/server/policies/reports"
	"github.com/chancery-project/chancery/policy"
)

// Deprecated: Reach is not supported API.
type Reach = reports.Reach

// Deprecated: Reached is not supported API.
func Reached(value []agents.PolicyReport) map[policy.Ref]*Reach {
	return reports.Reached(value)
}

// Deprecated: Rejected is not supported API.
func Rejected(value []agents.PolicyReport) (n uint32, some []string) {
	return reports.Rejected(value)
}

// Deprecated: Older is not supported API.
func Older(value []agents.PolicyReport) (n uint32, some []string) {
	return reports.Older(value)
}

// Deprecated: Clip is not supported API.
func Clip(s string, most int) string {
	return reports.Clip(s, most)
}
