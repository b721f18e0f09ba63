package csr

import (
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text/human"
)

// refusalShare is the inverse of the share of refusal records that one source can use.
const refusalShare = 5

// refusalRate limits the records of refusals, in total and for each source, so that no source can hide the others.
type refusalRate struct {
	all  *rate.Limiter
	each *limits.Rate[string]
}

func newRefusalRate(interval time.Duration, burst int) refusalRate {
	return refusalRate{
		rate.NewLimiter(rate.Every(interval), burst), limits.NewRate[string](refusalShare*interval, burst/refusalShare),
	}
}

func (r refusalRate) allow(c caller) bool {
	source := c.Cluster + "/" + c.Namespace // a tenant can create any number of identities
	switch {
	case c.ID.IsZero():
		source = limits.Host(c.remote)
	case c.Namespace == "" || c.forPod != "": // a machine or a node agent
		source = c.Cluster + " " + c.Node
	}
	_, ok := r.each.Allow(source)
	return ok && r.all.Allow()
}

// refusalCounts summarizes the refusals that get no audit record of their own, in one record per reason and minute.
type refusalCounts struct {
	mu       sync.Mutex
	byReason map[string]int
}

func (r *refusalCounts) add(log *audit.Log, reason, remote string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byReason == nil {
		r.byReason = map[string]int{}
	}
	if r.byReason[reason]++; r.byReason[reason] > 1 {
		return
	}
	time.AfterFunc(time.Minute, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		detail := human.Count(r.byReason[reason], "more refusal") + " in the last minute, the first from " + remote
		delete(r.byReason, reason)
		// if this fails, the metrics still have them
		log.Note(audit.Record{Event: audit.Denied, Reason: reason, Detail: detail})
	})
}
