//go:build awskms || gcpkms || azurekms

package kms

import (
	"crypto"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/test/process"
)

// mockState is how the mock of a service answers calls for signatures.
type mockState struct{ failing, throttling atomic.Bool }

// overloaded is the message of a failing mock.
const overloaded = "the backend is overloaded"

// testOutage checks a key whose SDK has its default retries, and whose service is a mock on loopback that stop ends.
func testOutage(t *testing.T, s service, key crypto.Signer, mock *mockState, stop func()) {
	if !process.Full() {
		t.Skip("waits for the SDK's retries; set CHANCERY_FULL=1")
	}
	paced := &signer{newStore(&URI{scheme: "mock"}, s), "key", key}
	// So many calls use up the retries that AWS's SDK allows a client.
	expect := func(when string, ok func(error) bool) {
		var calls sync.WaitGroup
		for range 120 {
			calls.Go(func() {
				if err := keys.Check(paced); !ok(err) {
					t.Errorf("%s: %v", when, err)
				}
			})
		}
		calls.Wait()
	}
	names := func(cause string) func(error) bool {
		return func(err error) bool {
			return strings.Contains(fmt.Sprint(err), cause) && !errors.Is(err, keys.ErrThrottled) &&
				!errors.Is(err, keys.ErrNotFound)
		}
	}
	signs := func(err error) bool { return err == nil }
	expect("at first", signs)

	mock.failing.Store(true)
	expect("while the service fails", names(overloaded))
	mock.failing.Store(false)

	mock.throttling.Store(true)
	if err := keys.Check(key); !s.throttled(err) {
		t.Errorf("after the outage, %v does not count as throttling", err)
	}
	mock.throttling.Store(false)
	expect("after the outage", signs)

	stop()
	expect("without the service", names("connection refused"))
	if _, throttled := paced.store.Rate(); throttled {
		t.Error("the outages count as throttling")
	}
}
