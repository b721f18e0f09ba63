package controller

import "time"

// firstRetry and maxRetry bound the backoff for creating a successor and for starting a rotation. Each attempt
// generates keys or writes an audit record.
const (
	firstRetry = 2 * time.Second
	maxRetry   = time.Minute
)

// retry is the exponential backoff of a failing operation.
type retry struct {
	next time.Time
	wait time.Duration
	last error
}

func (r *retry) isDue(now time.Time) bool { return !now.Before(r.next) }

func (r *retry) record(err error, now time.Time) error {
	if err == nil {
		*r = retry{}
		return nil
	}
	r.wait = min(max(2*r.wait, firstRetry), maxRetry)
	r.next = now.Add(r.wait)
	r.last = err
	return err
}
