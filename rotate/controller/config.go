package controller

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/rotate/planner"
)

// Config configures a Manager.
type Config struct {
	planner.Config
	Replacement *Replacement // the root rotation that the config asks for; may be nil
	Log         *audit.Log
	Logger      *slog.Logger
	Metrics     prometheus.Registerer // may be nil
}
