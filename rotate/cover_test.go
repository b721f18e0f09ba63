package rotate

import (
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

func TestUncoveredSVIDIsRenewedAtOnce(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 48*time.Hour)
		other := newAuthority(t, time.Hour)
		k := startRotator(t, a, nil)
		expect := func(when string, least, most int) {
			t.Helper()
			synctest.Wait()
			if n := len(a.times()); n < least || n > most {
				t.Errorf("%s: %d SVIDs were issued, want %d to %d", when, n, least, most)
			}
		}
		adopt(t, k, a.bundle(2, 48*time.Hour, []*authority{other}))
		time.Sleep(coverDelay / 2)
		adopt(t, k, a.bundle(2, 48*time.Hour, []*authority{a, other}))
		time.Sleep(time.Minute)
		expect("the CRL was only late", 1, 1)

		adopt(t, k, a.bundle(2, 48*time.Hour, []*authority{other}))
		time.Sleep(coverDelay + coverSpread)
		expect("the issuer is lost", 2, 5)
		time.Sleep(time.Hour)
		expect("renewals do not help", 5, 10)
	})
}
