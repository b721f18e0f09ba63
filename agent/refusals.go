package agent

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
)

const (
	maxRefusals         = 256 // a pod has one row for each reason, so it cannot push out those of other pods
	maxReportedRefusals = 5
)

// refusalLog counts the callers that failed attestation, by pod and reason.
type refusalLog struct {
	mu   sync.Mutex
	rows []refusalRow // the most recent last
}

type refusalRow struct {
	podUID, reason, detail string
	count                  uint64
	first, last            time.Time
}

// add counts a refusal, and moves its row to the end. A new row in a full log replaces the oldest.
func (l *refusalLog) add(p socket.Peer, err error) {
	now := time.Now()
	row := refusalRow{podUID: p.PodUID, reason: "not_attested", first: now, last: now, count: 1}
	if r, ok := errors.AsType[*sds.Refused](err); ok && r.Err != nil {
		row.reason = r.Reason
		err = r.Err
	} else if ok {
		row.reason = r.Reason
	}
	row.detail = text.Shorten(fmt.Sprintf("pid %d: %v", p.PID, err), MaxReportedText)
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.rows, func(o refusalRow) bool { return o.podUID == row.podUID && o.reason == row.reason })
	if i >= 0 {
		row.first = l.rows[i].first
		row.count = l.rows[i].count + 1
		l.rows = slices.Delete(l.rows, i, i+1)
	} else if len(l.rows) >= maxRefusals {
		l.rows = slices.Delete(l.rows, 0, 1)
	}
	l.rows = append(l.rows, row)
}

// list returns the refusals of a pod's callers, and of callers without a pod, the most recent first.
func (l *refusalLog) list(podUID string) (out []*adminv1.RecentRefusal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range slices.Backward(l.rows) {
		if (r.podUID == podUID || r.podUID == "") && len(out) < maxReportedRefusals {
			out = append(out, &adminv1.RecentRefusal{
				Reason: r.reason, Detail: r.detail, Pod: r.podUID, Count: r.count, First: timestamppb.New(r.first),
				Last: timestamppb.New(r.last),
			})
		}
	}
	return out
}
