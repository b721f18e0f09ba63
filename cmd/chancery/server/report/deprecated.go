// Package report forwards to internal/server/report.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package report

import (
	"github.com/chancery-project/chancery/internal/server/admin"
)

// Deprecated: Config is not supported API.
type Config = admin.ReportConfig

// Deprecated: Cluster is not supported API.
type Cluster = admin.ReportCluster

// Deprecated: Reporter is not supported API.
type Reporter = admin.Reporter

// Deprecated: New is not supported API.
func New(c Config) *Reporter {
	return admin.NewReporter(c)
}
