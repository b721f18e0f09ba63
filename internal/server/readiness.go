package server

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/internal/server/clusters"
)

// This file owns the watch over whether a server is ready: gRPC's health is kept in step with it, and the log says when it changes, and
// what it lacks.
//
// It refuses to say the same again and again. What is needed to be ready, its caller knows.

// ReadinessConfig says who is watched and who is told.
type ReadinessConfig struct {
	Ready    func() error
	Set      func(ready bool) // after each look
	Clusters []*clusters.Cluster
	Started  func() // may be nil; once, when it is ready for the first time
	Where    []any  // for the log: the addresses
	Logger   *slog.Logger
}

// tellAfter is how long a server may be on its way to be ready before the log says what it lacks.
const tellAfter = 10 * time.Second

// reasons decides when the log says why a server is not ready: each reason once, and no more than one in tellAfter, since some
// hold numbers that change.
type reasons struct {
	last string
	next time.Time
}

func (r *reasons) due(err error, now time.Time) bool {
	return err.Error() != r.last && !now.Before(r.next)
}

func (r *reasons) told(err error, now time.Time) { r.last, r.next = err.Error(), now.Add(tellAfter) }

// WatchReadiness looks until ctx ends: often while the server starts, then each second.
func WatchReadiness(ctx context.Context, c ReadinessConfig) {
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	var was error = errors.New("starting")
	why := reasons{next: time.Now().Add(tellAfter)}
	for {
		for _, k := range c.Clusters {
			k.Note(c.Logger)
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
			why.told(err, time.Now())
			c.Logger.Error("no longer ready", "reason", err.Error())
		case err != nil && why.due(err, time.Now()): // /readyz says it on loopback only
			why.told(err, time.Now())
			c.Logger.Warn("not ready", "reason", err.Error())
		}
		was = err
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}
