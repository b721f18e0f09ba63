package text

import (
	"strings"
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	for s, want := range map[string]time.Duration{
		"0": 0, "0d": 0, "90s": 90 * time.Second, "1h30m": 90 * time.Minute, "7d": 168 * time.Hour,
		"2w": 336 * time.Hour, "1y": 8760 * time.Hour, "1.5d": 36 * time.Hour, "+1d": 24 * time.Hour,
		"-1d1h": -25 * time.Hour, "1y2d3h4ms": 8811*time.Hour + 4*time.Millisecond, "292y": 292 * 8760 * time.Hour,
	} {
		if got, err := ParseDuration(s); err != nil || got != want {
			t.Errorf("%q: %s, %v; want %s", s, got, err, want)
		}
	}
	for _, s := range []string{"", "-", "d", "7", "1d2", "7 d", "7days", "1d-1h", "--1d", "-+1d", "1.2.3d", "1e3d"} {
		if got, err := ParseDuration(s); err == nil || !strings.Contains(err.Error(), "is not a duration") {
			t.Errorf("%q: %s, %v", s, got, err)
		}
	}
	for _, s := range []string{"293y", "200y200y", "292y100000h"} {
		if got, err := ParseDuration(s); err == nil || !strings.Contains(err.Error(), "too long") {
			t.Errorf("%q: %s, %v", s, got, err)
		}
	}
}

func TestParseTime(t *testing.T) {
	for s, hour := range map[string]int{"2026-11-30": 0, "2026-11-30T08:00:00Z": 8, "2026-11-30T08:00:00+02:00": 6} {
		if got, err := ParseTime(s); err != nil || !got.Equal(time.Date(2026, 11, 30, hour, 0, 0, 0, time.UTC)) {
			t.Errorf("%q: %s, %v", s, got, err)
		}
	}
	for _, s := range []string{"", "2026-02-30", "11/30/2026", "2026-11-30T08:00:00"} {
		if got, err := ParseTime(s); err == nil {
			t.Errorf("%q: %s", s, got)
		}
	}
}
