// Package wait has the one limit of tests' waits in real time. Unlike test/process, it starts no program.
package wait

import (
	"testing"
	"time"
)

// Limit bounds every wait whose deadline is not the subject of its test. It is ample on a busy machine, and costs
// nothing when the test passes.
const Limit = 3 * time.Minute

// Until waits for a condition that is cheap to check, and fails the test at the Limit.
func Until(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Since(began) > Limit {
			t.Fatalf("not within %v: %s", Limit, what)
		}
	}
}
