package health

import (
	"slices"
	"testing"
	"time"
)

func TestTheBackdateDoesNotAgeAShortIssuer(t *testing.T) {
	for _, life := range []time.Duration{20 * time.Second, time.Minute, 10 * time.Minute} {
		for percent, want := range map[time.Duration][]string{
			0: nil, 50: nil, 80: {"warning certificate.ending"}, 95: {"critical certificate.ending"},
		} {
			issuer := lifetime{KindIssuer, time.Minute + life*percent/100, time.Minute + life}
			s := caWith(t, RenewedByParent, lifetime{KindRoot, day, 3650 * day}, issuer)
			if got := judged(t, s); !slices.Equal(got, want) {
				t.Errorf("after %d %% of %s: got %q, want %q", percent, life, got, want)
			}
			if share := s.Certs[1].ShareLeft; percent == 50 && share != 0.5 { // the alerts use it
				t.Errorf("after half of %s, a share of %v is left", life, share)
			}
		}
	}
}
