package hub

import (
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/internal/random"
)

// Stream lifetimes and reconnection delays.
const (
	// DefaultMaxAge is the maximum age of a connection. The agent then reconnects to any server with fresh credentials,
	// so that new servers get their share.
	DefaultMaxAge = 30 * time.Minute
	// leeway is how long a stream may outlive its credential, to allow for clock skew and an imminent renewal.
	leeway = time.Minute
	// moveSpread and stopSpread bound the random delay before an agent reconnects. Streams reach their maximum age at
	// different times anyway, but a stopping server closes all of its streams at once.
	moveSpread = time.Second
	stopSpread = 5 * time.Second
)

// ReasonMove is the status reason of a stream that the server closed normally. The agent should reconnect.
const ReasonMove = "MOVE"

// moved is the error that closes a stream with ReasonMove.
type moved struct {
	message string
	spread  time.Duration // the upper bound of the random retry delay
}

// Move returns the error that closes a stream so that its agent reconnects, preferably to another server. The retry
// hint is spread for closing all streams at once.
func Move(message string) error { return &moved{message, stopSpread} }

// Error implements error.
func (m *moved) Error() string { return m.message }

// GRPCStatus adds the reason and a retry hint.
func (m *moved) GRPCStatus() *status.Status {
	st, err := status.New(codes.Unavailable, m.message).WithDetails(
		&errdetails.ErrorInfo{Reason: ReasonMove, Domain: "chancery"},
		&errdetails.RetryInfo{RetryDelay: durationpb.New(random.N(m.spread))})
	if err != nil { // only for code OK
		return status.New(codes.Unavailable, m.message)
	}
	return st
}

// lifetime returns how long a new stream may stay open. It is random, so that streams opened together do not close
// together, and below the maximum connection age, so that the agent gets ReasonMove instead of a GOAWAY.
// With the default age of 30 minutes it is 21 to 27 minutes. A stream also closes one to two minutes after its
// credential expires.
func (c Caller) lifetime(now time.Time) time.Duration {
	age := c.MaxAge
	if age <= 0 {
		age = DefaultMaxAge
	}
	lifetime := time.Duration(float64(age) * (0.7 + 0.2*random.Float64()))
	if !c.Expiry.IsZero() {
		lifetime = min(lifetime, max(0, c.Expiry.Sub(now))+leeway+random.N(leeway))
	}
	return lifetime
}
