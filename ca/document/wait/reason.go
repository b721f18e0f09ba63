package wait

// Reason says whether a rotation waits for a consumer, and why. Status records store the numbers of the reasons to
// wait, so those must not change.
type Reason uint8

// The reasons to wait.
const (
	// Follows means that the consumer lags, and should catch up by itself.
	Follows Reason = 1
	// NeedsAction means that the consumer will not catch up by itself, so its certificate's expiry does not bound the
	// wait.
	NeedsAction Reason = 2
	// OnlyExited means that an agent lags only because of programs that have exited. Their expiry bounds the wait.
	OnlyExited Reason = 3
)

// The reasons not to wait.
const (
	Current   Reason = 128 + iota // it has what the phase requires
	Expired                       // it holds no valid certificate
	Gone                          // its pod or its node is gone
	Skipped                       // by an admin
	Excluded                      // it is revoked or evicted, or is an admin whose certificate outlasts rotations
	CutOff                        // it holds only certificates under removed roots, so it has lost its peers already
	Postdated                     // a clock that was ahead issued its certificates, so it cannot use them yet
	Absent                        // see AbsentConsumers; unlike Skipped, it may count at another replica
)

// Waits reports whether a rotation waits for the consumer.
func (r Reason) Waits() bool { return r < Current }
