package csr

import (
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
)

// This file bounds the audit records of refused requests, which any caller can cause at will.

// refusalShare limits one source to a fifth of the rate and of the burst.
const refusalShare = 5

// RefusalRate limits records in total and for each source, so that no source can hide the others.
type RefusalRate struct {
	all  *rate.Limiter
	each *limits.Rate[string]
}

// NewRefusalRate allows a burst of records, and then one per interval.
func NewRefusalRate(interval time.Duration, burst int) RefusalRate {
	return RefusalRate{rate.NewLimiter(rate.Every(interval), burst),
		limits.NewRate[string](refusalShare*interval, burst/refusalShare)}
}

// Allow reports whether a refusal gets a record of its own.
func (r RefusalRate) Allow(source string) bool {
	_, ok := r.each.Allow(source)
	return ok && r.all.Allow()
}

// RefusalCounts summarizes the refusals that get no record of their own, in one record per reason and minute. The zero
// value is ready.
type RefusalCounts struct {
	Hourly bool // one record per reason and hour instead

	mu       sync.Mutex
	byReason map[string]int
}

// Add counts a refusal. The summary names where the first one of its period came from.
func (c *RefusalCounts) Add(log *audit.Log, reason, from string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byReason = collect.Put(c.byReason, reason, c.byReason[reason]+1)
	if c.byReason[reason] > 1 {
		return
	}
	period := time.Minute
	unit := "minute"
	if c.Hourly {
		period = time.Hour
		unit = "hour"
	}
	time.AfterFunc(period, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		detail := text.Count(c.byReason[reason], "more refusal") + " in the last " + unit + ", the first from " + from
		delete(c.byReason, reason)
		// If this fails, the metrics still have them.
		log.AppendAsync(audit.Record{Event: audit.Denied, Reason: reason, Detail: detail})
	})
}
