package delivered

import "time"

// Workload is a consumer of an agent that depends on renewals.
type Workload struct {
	Name, Pod, PodUID string
	Volume            bool
	Path              string // of its SPIFFE ID; empty if it has never had one

	// These describe the last SVID that it was delivered, or the first to expire among several. They are zero if it has
	// no valid one, and Lifetime may be unknown.
	Issuer   []byte
	NotAfter time.Time
	Lifetime time.Duration

	// Lacks is why it has long lacked the SVID that the agent has for it, or did when it was last connected.
	Lacks string
	// Lost is why it has no stream, and is empty if it has one. Unseen is set if the agent cannot tell that it runs.
	Lost   string
	Unseen bool
}
