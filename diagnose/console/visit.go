package console

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// Visit is one request for a page. It has the report of `chancery status`, and the page's way to ask the replicas for
// more. The templates read its exported fields. A Loader of an Extension needs only Search, State, Now, AddGap and Ask.
type Visit struct {
	Address string
	// Report has no Installation if no replica answered.
	Report *status.Report
	// Replicas are the report's answers, the leader first.
	Replicas []*status.Answer
	// Unasked are the live replicas that did not answer.
	Unasked []string
	// Gaps are notes for the reader of the page about data that is missing, as when a call has failed.
	Gaps []string
	// Search has the words that the rows of this page must contain.
	Search *paging.Search

	gapsMu sync.Mutex // a page may make calls in parallel
}

// LargeResponse admits the longest lists that a server sends.
var LargeResponse = grpc.MaxCallRecvMsgSize(64 << 20)

func newVisit(address string, report *status.Report) *Visit {
	v := &Visit{Address: address, Report: report}
	for _, a := range report.Answers {
		at := len(v.Replicas)
		if a.State.Store.Leader == a.Name() {
			at = 0
		}
		v.Replicas = slices.Insert(v.Replicas, at, a)
	}
	v.Unasked = unanswered(report)
	return v
}

// unanswered returns the names of the live replicas that a report has no answer from.
func unanswered(report *status.Report) (names []string) {
	if in := report.Installation; in != nil {
		for _, r := range in.Replicas {
			if !r.Answered {
				names = append(names, r.Name)
			}
		}
	}
	return names
}

// State returns the status of the leader, or else of any replica. It is nil if none answered.
func (v *Visit) State() *health.State {
	if len(v.Replicas) == 0 {
		return nil
	}
	return v.Replicas[0].State
}

// Installation returns the report's summary of all replicas. It is empty if none answered.
func (v *Visit) Installation() *status.Installation {
	if in := v.Report.Installation; in != nil {
		return in
	}
	return new(status.Installation)
}

// Replica returns the named replica's answer, or nil.
func (v *Visit) Replica(name string) *status.Answer {
	return collect.Find(v.Replicas, func(a *status.Answer) bool { return a.Name() == name })
}

// Now returns the server's clock, which is the one that decides expiry.
func (v *Visit) Now() time.Time {
	if state := v.State(); state != nil {
		return state.Time
	}
	return time.Now()
}

// leader returns the connection to the leader, or else to any replica that answered.
func (v *Visit) leader() *client.Conn { return v.Replicas[0].Replica.Conn }

// admin returns a client for that connection.
func (v *Visit) admin() chanceryv1.AdminClient { return chanceryv1.NewAdminClient(v.leader()) }

// answering returns the replicas that answered, so that further calls do not wait for the others again.
func (v *Visit) answering() *client.Replicas {
	return &client.Replicas{
		Address: v.Address, Reached: collect.Map(v.Replicas, func(a *status.Answer) *client.Replica { return a.Replica }),
	}
}

// explain makes the error of a call readable.
func (v *Visit) explain(err error) error { return client.Explain(v.Address, err) }

// Ask calls the replicas that answered the survey. It fails only if all calls do, and records other failures as gaps.
func Ask[R any](ctx context.Context, v *Visit, call func(*client.Conn) (R, error)) ([]R, error) {
	answers, silence, err := client.CallAll(ctx, v.answering(), lookupTimeout,
		func(_ context.Context, r *client.Replica) (R, error) { return call(r.Conn) })
	if err != nil {
		return nil, err
	}
	for _, replica := range silence.Failed {
		v.AddGap("This page lacks " + replica)
	}
	return client.Values(answers), nil
}

// AddGap records a gap once, although a page may repeat a call.
func (v *Visit) AddGap(gap string) {
	v.gapsMu.Lock()
	defer v.gapsMu.Unlock()
	v.Gaps = collect.AppendNew(v.Gaps, gap)
}
