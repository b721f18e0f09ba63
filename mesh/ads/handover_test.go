package ads

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/policy"
)

func TestAPortAcceptsBothTransportsAfterEnteringDisable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, from := range []policy.Mode{policy.Strict, policy.Permissive} {
			var h modeHistory
			h.set(&policy.PeerModes{Mode: from})
			h.set(&policy.PeerModes{Mode: policy.Disable})
			if got := h.at(80); got != policy.Permissive {
				t.Errorf("from %v: the mode is %v", from, got)
			}
			began := time.Now()
			if took := (<-h.expired).Sub(began); took != serverDelay || took <= clientDelay {
				t.Errorf("from %v: mTLS is accepted for %v, and clients use it for %v", from, took, clientDelay)
			}
		}
	})
}
