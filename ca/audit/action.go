package audit

import (
	"context"
)

// Announce is Append for an admin record. It adds the description of the request that ctx belongs to, if any. A pending
// change gets a second record when that request ends.
func (l *Log) Announce(ctx context.Context, r Record) error {
	r.Event = Admin
	request := RequestOf(ctx)
	if request == nil {
		return l.Append(r)
	}
	d := request.Describe()
	r.Action = d.Action
	r.Target = d.Target
	r.Change = d.Change
	r.Outcome = d.Outcome
	err := l.Append(r)
	if err == nil && r.Outcome == OutcomePending {
		request.Announced(func(outcome, detail string) {
			r.Outcome = outcome
			r.Detail = detail
			_ = l.Append(r) // the action is over, and Err reports a failing log
		})
	}
	return err
}
