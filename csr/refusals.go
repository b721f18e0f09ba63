package csr

import (
	"fmt"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
)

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
		detail := fmt.Sprintf("%d more refusals in the last minute, the first from %s", r.byReason[reason], remote)
		delete(r.byReason, reason)
		// if this fails, the metrics still have them
		log.Note(audit.Record{Event: audit.Denied, Reason: reason, Detail: detail})
	})
}
