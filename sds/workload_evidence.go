package sds

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/xds"
	"github.com/chancery-project/chancery/trust"
)

// recordSVIDs records a view's SVIDs in the consumer table before a Workload API stream is sent them. If that fails, it
// schedules a retry and returns false.
func (sub *subscription) recordSVIDs(v *View) bool {
	sub.mu.Lock()
	sub.retryAt = nil
	sub.mu.Unlock()
	if sub.consumer == nil {
		return true
	}
	err := sub.consumer.Hand(context.Background(), workloadSVIDs(v))
	if err == nil {
		return true
	}
	sub.shared.metrics.kept.WithLabelValues("disk").Inc()
	sub.shared.logger.Debug("SVID not served; the workload keeps its current one",
		"uid", sub.peer.UID, "reason", err.Error())
	sub.mu.Lock()
	sub.retryAt = time.After(retryAfter)
	sub.mu.Unlock()
	return false
}

func workloadSVIDs(v *View) []consumers.SVID {
	return collect.Map(v.Identities, func(id *trust.Identity) consumers.SVID {
		return svidOf(WorkloadName(id), WorkloadVersion(id), id)
	})
}

// retryTimer fires when a Workload API stream should retry. It is nil if no retry is scheduled.
func (sub *subscription) retryTimer() <-chan time.Time {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	return sub.retryAt
}

// recordDelivery records what a Workload API stream was sent. That API has no ACKs, so delivery counts as one,
// unless the client acknowledges responses itself.
func (sub *subscription) recordDelivery(version string, v *View) {
	sub.mu.Lock()
	e := sub.Names[sub.api]
	if e == nil || e.Sent.Version != version {
		e = &entry{Entry: xds.Entry{Sent: &Secret{Name: sub.api, Version: version}}}
		sub.Names[sub.api] = e
	}
	e.sent = secretDelivery{version: version, generation: v.Generation}
	sub.mu.Unlock()
	if sub.consumer == nil {
		return
	}
	o := consumers.Observed{Contexts: map[string]uint64{sub.api: 0}, SVIDs: map[string]string{}}
	if v.Own() != nil {
		o.Contexts[sub.api] = v.Own().Generation()
	}
	if sub.api == APIX509SVID {
		for _, id := range v.Identities {
			o.SVIDs[WorkloadName(id)] = WorkloadVersion(id)
		}
	}
	if sub.acks != nil {
		sub.acks.delivered(o)
		return
	}
	sub.consumer.See(o)
}
