package server

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/clock"
)

// ReadinessConfig configures WatchReadiness.
type ReadinessConfig struct {
	Ready    func() error
	Set      func(ready bool) // called after each check
	Clusters []*clusters.Cluster
	Started  func() // optional; called when the server first becomes ready
	Where    []any  // log attributes: the addresses
	Logger   *slog.Logger
}

// reasonInterval is how long a server may take to become ready before the reason is logged.
const reasonInterval = 10 * time.Second

// reasons limits the logging of why a server is not ready: once per reason, and once per reasonInterval, because some
// reasons contain changing numbers.
type reasons struct {
	last string
	next time.Time
}

func (r *reasons) due(err error, now time.Time) bool {
	return err.Error() != r.last && !now.Before(r.next)
}

func (r *reasons) logged(err error, now time.Time) {
	r.last = err.Error()
	r.next = now.Add(reasonInterval)
}

// WatchReadiness polls readiness and logs changes until ctx is canceled: often during startup, then every second.
func WatchReadiness(ctx context.Context, c ReadinessConfig) {
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	var was error = errors.New("starting")
	why := reasons{next: time.Now().Add(reasonInterval)}
	for {
		for _, k := range c.Clusters {
			k.LogHealth(c.Logger)
		}
		err := c.Ready()
		c.Set(err == nil)
		switch {
		case err == nil && was != nil:
			c.Logger.Info("ready", c.Where...)
			ticker.Reset(time.Second)
			if c.Started != nil {
				c.Started()
				c.Started = nil
			}
		case err != nil && was == nil:
			why.logged(err, time.Now())
			c.Logger.Error("no longer ready", "reason", err.Error())
		case err != nil && why.due(err, time.Now()): // /readyz gives the reason only on loopback
			why.logged(err, time.Now())
			c.Logger.Warn("not ready", "reason", err.Error())
		}
		was = err
		if !clock.Await(ctx, ticker.C) {
			return
		}
	}
}
