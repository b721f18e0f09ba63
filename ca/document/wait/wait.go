// Package wait has the values with which gates and ledgers (the servers' records of their consumers) describe what a
// rotation waits for. Apart from Reason and Skip, they are only for display: no gate passes because of one.
package wait

import "time"

// Wait is one thing that delays a rotation, now or in a later phase.
type Wait struct {
	Phase string `json:"phase"`
	Gate  string `json:"gate"`
	Who   string `json:"who"`
	// Why completes a sentence about a consumer. For anything else, it is a whole sentence.
	Why string `json:"why"`
	// Expected is when the wait should end by itself, and Until when it ends at the latest. Each is zero if it is
	// unknown.
	Expected time.Time `json:"expected,omitzero"`
	Until    time.Time `json:"until,omitzero"`
	Command  string    `json:"command,omitempty"` // ends the wait sooner
	// Remedy is what to do first, and breaks nothing. LastResort is what to do otherwise, with its cost.
	Remedy     string `json:"remedy,omitempty"`
	LastResort string `json:"lastResort,omitempty"`

	Consumer uint64        `json:"-"` // 0 for anything but a consumer
	Lasts    time.Duration `json:"-"` // replaces Expected, if the wait begins with a later phase
}

// String says who is waited for, and why.
func (w Wait) String() string {
	switch {
	case w.Consumer == 0:
		return w.Why
	case w.Why == "":
		return w.Who
	}
	return w.Who + ": " + w.Why
}

// Run makes a safe command the remedy.
func (w *Wait) Run(command string) {
	w.Command = command
	w.Remedy = "to end it sooner, run `" + command + "`"
	w.LastResort = ""
}

// Risk makes a command the last resort. cost says what may break.
func (w *Wait) Risk(command, cost string) {
	w.Command = command
	w.LastResort = "as a last resort, run `" + command + "`; then " + cost
}

// Offer makes a skip the last resort, if it is valid.
func (w *Wait) Offer(s Skip) {
	if s.Valid() {
		w.Risk(s.Command(), "whatever still uses such an SVID may lose its connections")
	}
}

// ForSilentReplica returns the wait for a replica that does not report. It has no Command, because forgetting the
// replica usually makes the wait longer.
func ForSilentReplica(name, why string) Wait {
	who := "replica " + name
	return Wait{
		Who: who, Why: who + " " + why, Remedy: "start " + who + ", or let it reach the store",
		LastResort: "if it is lost for good, run `chancery replica forget " + name + "`; then the rotation may wait " +
			"until all of its certificates have expired",
	}
}

// Prospect is a server's forecast of the rest of a rotation, apart from the waits for its consumers.
type Prospect struct {
	Phases      []string      // from the current one on
	Later       []Wait        // the waits of the phases after the current one
	Step        time.Duration // the duration of a phase in which nothing waits
	ReissueTime time.Duration // for agents that are told to renew at once
	Polling     time.Duration // for programs that poll their files, unless the rotation is urgent; not part of Later
	AbsentUntil time.Time     // when the rotation stops waiting for AbsentConsumers; zero if it does not
}

// The ways in which a consumer gets past a gate by itself.
const (
	ByAgent  = "agent"   // its agent gives it roots at once, and a certificate at the next renewal
	ByCalls  = "calls"   // it has no agent, so it needs one call to get either, and another to confirm that
	AtOnce   = "at once" // it has just connected, left or got roots, so it probably follows or exits in seconds
	ByExpiry = "expiry"  // it gets nothing more, and is waited for until its certificate expires
)

// Course is a ledger's forecast of how and when one consumer gets past a gate.
type Course struct {
	Ends string // how the wait ends, such as ByAgent; empty if the consumer needs action
	// Renewals holds an agent's first and last scheduled renewal, or when it renewed, or a client's next call.
	Renewals []time.Time
	Interval time.Duration // between two renewals
	Workload string        // its program and identity, if its agent has named them
	Skip     Skip          // the skip to offer; empty if a skip is sure to break the consumer
	Remedy   string        // empty unless the ledger has better advice than follows from Ends
	Absent   bool          // it is one of AbsentConsumers, unless it returns
}
