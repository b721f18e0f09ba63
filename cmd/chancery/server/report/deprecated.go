// Package report forwards to internal/server/report.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package report

import (
	"github.com/chancery-project/chancery/internal/server/report"
)

// Deprecated: Config is not supported API.
type Config = report.Config

// Deprecated: Cluster is not supported API.
type Cluster = report.Cluster

// Deprecated: Reporter is not supported API.
type Reporter = report.Reporter

// Deprecated: New is not supported API.
func New(c Config) *Reporter {
	return report.New(c)
}
