package process

import (
	"cmp"
	"runtime"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// DevelRelease is the release that a build without a version reports.
const DevelRelease = "devel"

var version atomic.Pointer[string]

// SetVersion records the version of this binary, which only package main knows.
func SetVersion(v string) { version.Store(&v) }

// Version returns the version of this binary, or "" in a program that embeds Chancery.
func Version() string {
	if v := version.Load(); v != nil {
		return *v
	}
	return ""
}

// Release returns the version that servers and agents report. It is never empty, because 0.9.0 refuses that.
func Release() string { return cmp.Or(Version(), DevelRelease) }

func buildInfo() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_build_info", Help: "Always 1. The labels name the release and its Go. Agents export it too.",
		ConstLabels: prometheus.Labels{"version": Release(), "goversion": runtime.Version()},
	}, func() float64 { return 1 })
}
