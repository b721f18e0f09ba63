package certmanager

import (
	"testing"
	"time"
)

func TestNextRenewal(t *testing.T) {
	now := time.Date(2030, 1, 15, 3, 30, 0, 0, time.UTC)
	const never = -1
	for name, c := range map[string]struct {
		windows []Window
		in      time.Duration
	}{
		"no windows":     {nil, 0},
		"open":           {[]Window{{"0 3 * * *", "", time.Hour}}, 0},
		"just closed":    {[]Window{{"0 3 * * *", "", 30 * time.Minute}}, 23*time.Hour + 30*time.Minute},
		"in a zone":      {[]Window{{"0 3 * * *", "America/Denver", time.Hour}}, 6*time.Hour + 30*time.Minute},
		"the first":      {[]Window{{"0 9 * * *", "", 1}, {"bad", "", 1}, {"0 4 * * *", "", 1}}, 30 * time.Minute},
		"never opens":    {[]Window{{"0 0 30 2 *", "", time.Hour}}, never},
		"no length":      {[]Window{{"* * * * *", "", 0}}, never},
		"unknown zone":   {[]Window{{"* * * * *", "../../etc/passwd", time.Hour}}, never},
		"only a zone":    {[]Window{{"TZ=UTC", "", time.Hour}}, never},
		"empty schedule": {[]Window{{"", "", time.Hour}}, never},
	} {
		at, ok := (&Certificate{Windows: c.windows}).NextRenewal(now)
		if ok != (c.in != never) || (ok && at.Sub(now) != c.in) {
			t.Errorf("%s: got %s, %t; want in %s", name, at, ok, c.in)
		}
	}
	if _, ok := (&Certificate{RenewalDisabled: true}).NextRenewal(now); ok {
		t.Error("a renewal is allowed although renewals are disabled")
	}
}
