package delivered

import "time"

// Workload is a consumer of an agent that depends on renewals.
type Workload struct {
	Name, Pod, PodUID string
	Volume            bool
	Path              string // of its SPIFFE ID; empty if it has never had one

	// These describe the last SVID that was delivered to it, or the first to expire if it has several. They are zero if
	// it has no valid one, and Lifetime may be unknown.
	Issuer   []byte
	NotAfter time.Time
	Lifetime time.Duration

	// Lacks is the reason why the workload has gone without the agent's current SVID for a long time. If it is
	// disconnected, Lacks is from when it was last connected.
	Lacks string
	// Lost is the reason why the workload has no stream, and is empty if it has one. Unseen is set if the agent cannot
	// tell whether it still runs.
	Lost   string
	Unseen bool
}
