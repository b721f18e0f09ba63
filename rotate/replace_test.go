package rotate

import (
	"testing"
	"testing/synctest"
	"time"
)

type refused struct {
	askedToWait
	transient bool
}

func (r refused) Transient() bool { return r.transient }

func TestOnlyAnSVIDThatMustGoIsRetriedEveryTwoSeconds(t *testing.T) {
	for _, tc := range []struct {
		name      string
		ask       func(*Rotator, time.Duration)
		transient bool
		hurried   bool
	}{
		{"busy", (*Rotator).Replace, true, true},
		{"denied", (*Rotator).Replace, false, false},
		{"ordinary renewal", (*Rotator).Renew, true, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := newAuthority(t, 24*time.Hour)
			k := startRotator(t, a, nil)
			synctest.Wait()
			a.set(refused{askedToWait{time.Hour}, tc.transient}, false)
			tc.ask(k, 0)
			time.Sleep(30 * time.Second)
			a.set(nil, false)
			time.Sleep(2 * time.Second)
			synctest.Wait()
			if replaced := len(a.times()) == 2; replaced != tc.hurried {
				t.Errorf("%s: replaced within 2 s of the last refusal: %v", tc.name, replaced)
			}
		})
	}
}
