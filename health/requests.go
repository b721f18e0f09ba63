package health

import "github.com/chancery-project/chancery/internal/text"

// Requests counts certificate requests by outcome.
type Requests struct {
	Issued  Count            `json:"issued"`
	Refused Count            `json:"refused"`
	Reasons map[string]Count `json:"refusedByReason"`
}

// Count is the number of events in three periods.
type Count struct {
	Minute uint64 `json:"lastMinute"`
	Hour   uint64 `json:"lastHour"`
	Total  uint64 `json:"sinceStart"`
}

func (c Count) plus(o Count) Count {
	return Count{c.Minute + o.Minute, c.Hour + o.Hour, c.Total + o.Total}
}

// Add counts an outcome: "ok" or the reason of a refusal.
func (r *Requests) Add(outcome string, c Count) {
	if outcome == "ok" {
		r.Issued = r.Issued.plus(c)
		return
	}
	r.Refused = r.Refused.plus(c)
	r.Reasons[outcome] = r.Reasons[outcome].plus(c)
}

// The outcomes from package csr that indicate a fault of the server, not of the caller.
const (
	internal = "INTERNAL"
	busy     = "BUSY"
)

// judgeRequests reports recent requests that failed because of the server.
func judgeRequests(r *Requests) (all []Finding) {
	if r == nil {
		return nil
	}
	if n := r.Reasons[busy].Minute; n > 0 {
		all = append(all, Found("requests.busy", Warning, "requests",
			"%s rejected in the last minute because of overload", text.Phrase(n, "was", "were")))
	}
	if n := r.Reasons[internal].Hour; n > 0 {
		all = append(all, Found("requests.internal", Warning, "requests",
			"%d failed with an internal error in the last hour", n))
	}
	return all
}
