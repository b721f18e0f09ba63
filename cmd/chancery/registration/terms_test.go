package registration

import "testing"

func TestTermsOmitZeroUnits(t *testing.T) {
	for want, v := range map[string]registrationJSON{
		"":                     {},
		"ttl=1h jwt-ttl=1m30s": {TTL: lifetime(3600), JWTTTL: lifetime(90)},
	} {
		if got := v.terms(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
