package hub

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/rotate/evidence"
)

// Caller is the agent that opened a stream.
type Caller struct {
	ID       string // authenticated identity
	Remote   string
	Location string // its node, pod or address; with ID, the key of its quotas
	Pod      string // the bytes of its pod's hash; empty if unknown
	// Expiry is the expiry of the credential that opened the stream, or zero if unknown.
	Expiry time.Time
	// MaxAge is the maximum age of the connection; the stream closes somewhat earlier. 0 = DefaultMaxAge.
	MaxAge time.Duration
	// Node is used if the caller requests the pods of its node. Optional.
	Node Node
	// Machine is set if the caller is an enrolled machine.
	Machine Machine
	// Origin is for Hub.Agents. Optional.
	Origin evidence.Origin
	// Access is consulted for as long as the stream is open. Optional.
	Access Access
	// PodNames is set if the caller's pods can have DNS names.
	PodNames PodNames
}

// streamSet is a set of open streams.
type streamSet = map[*stream]struct{}

// stream is one connected agent.
type stream struct {
	// What the credential shows. It is immutable.
	id, remote string          // the authenticated identity and the address
	quotaKey   string          // Caller.ID and Caller.Location
	origin     evidence.Origin // the agent's cluster and node, or its machine
	pod        string          // the bytes of its pod's hash; empty if unknown

	// The sources of the caller's own resources. Each may be nil.
	node     Node
	podNames PodNames
	machine  Machine

	access   Access                  // may be nil
	cancel   context.CancelCauseFunc // set once, by accessChecker.add
	withheld atomic.Bool             // something was not sent because the caller is revoked

	subscribers []Subscriber // one per resource type; immutable after join
	// The subscribers that other code needs by name.
	extensions []Subscription
	pods       podsStream
	queries    queryStream

	// journaled is the number with which the next message confirms the agent's ConsumersState.unrecorded, or 0 if no
	// confirmation is due.
	journaled atomic.Uint64

	// The delivery. The hub's lock guards it.
	sent, acknowledged uint64      // the latest update versions that the agent was sent and has acknowledged
	schedule           schedule    // when updates that are not urgent are due
	timer              *time.Timer // wakes the stream
	pending            bool        // a subscriber may have resources to send
	paused             time.Time   // no resources are sent before this time

	// The agent's last request. The hub's lock guards it.
	report
	reported      bool       // the agent has sent a request
	opened, heard time.Time  // when the first and the last request arrived
	served        servedList // the SVIDs that the agent reports serving
	bytes         int        // size of served
	omitted       uint64     // SVIDs of the report that were not kept
	former        []string   // names of former domains that are asked for
}

// newStream returns a caller's stream, and a timer that fires when the stream has reached its maximum age.
func newStream(c *Caller) (s *stream, maxAge *time.Timer) {
	s = &stream{
		id: c.ID, remote: c.Remote, quotaKey: c.ID + " " + c.Location, origin: c.Origin, pod: c.Pod,
		node: c.Node, machine: c.Machine, podNames: c.PodNames, access: c.Access,
		timer: time.NewTimer(time.Hour), // reset whenever something is due
	}
	return s, time.NewTimer(c.lifetime(time.Now()))
}

// name returns the agent's identity and address, for messages.
func (s *stream) name() string { return "agent " + s.id + " at " + s.remote }

// revoked reports whether the identity of the stream's caller is revoked. It must be called without the hub's lock.
func (s *stream) revoked() bool { return s.access != nil && s.access.Revoked() }

// setTimer sets s.timer to updateAt, or to when pending resources may be sent if that is earlier, and returns that
// time. A zero time means never. The caller holds the hub's lock.
func (s *stream) setTimer(updateAt, now time.Time) time.Time {
	at := updateAt
	if s.pending && (at.IsZero() || s.paused.Before(at)) {
		at = s.paused
	}
	s.timer.Stop()
	if !at.IsZero() {
		s.timer.Reset(at.Sub(now))
	}
	return at
}
