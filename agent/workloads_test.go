package agent

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/health/delivered"
)

// An agent renews late if its servers were restarting. The workload is not to blame for that.
func TestAWorkloadHasTimeToAcceptALateRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newRenewing(t, 1, admission.Config{})
		u.await("an SVID", func() bool { return u.allBy(0) })
		has := delivered.Workload{Lifetime: time.Hour, NotAfter: time.Now().Add(time.Minute)}
		if r := u.keepers[0].judge(has); r.Undelivered || r.Why != "" {
			t.Errorf("just after the renewal: %v", r)
		}
		if r := u.keepers[0].judge(delivered.Workload{Lifetime: time.Hour, NotAfter: time.Now()}); !r.Undelivered {
			t.Errorf("with an expired SVID: %v", r)
		}
		time.Sleep(deliveryTime)
		if r := u.keepers[0].judge(has); !r.Undelivered {
			t.Errorf("%s after the renewal: %v", deliveryTime, r)
		}
	})
}
