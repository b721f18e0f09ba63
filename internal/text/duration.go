package text

import (
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"
)

const day = 24 * time.Hour

// longUnits are the units that time.ParseDuration lacks.
var longUnits = map[string]time.Duration{"d": day, "w": 7 * day, "y": 365 * day}

// durationTerm matches the first number of a duration and its unit, such as "1.5" and "d" in "1.5d12h".
var durationTerm = regexp.MustCompile(`^([0-9.]+)([^0-9.+-]+)`)

// ParseDuration is time.ParseDuration with three more units: d (24 hours), w (7 days) and y (365 days).
func ParseDuration(s string) (time.Duration, error) {
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	invalid := fmt.Errorf("%q is not a duration; use a value like 90s, 15m, 24h or 7d", s)
	rest, negative := strings.CutPrefix(s, "-")
	if !negative {
		rest = strings.TrimPrefix(rest, "+")
	}
	var total time.Duration
	for first := true; first || rest != ""; first = false {
		m := durationTerm.FindStringSubmatch(rest)
		if m == nil {
			return 0, invalid
		}
		// A term with a long unit is parsed as hours, and then multiplied: "1.5d" is "1.5h" times 24.
		term := m[0]
		factor := time.Duration(1)
		if unit, ok := longUnits[m[2]]; ok {
			term = m[1] + "h"
			factor = unit / time.Hour
		}
		d, err := time.ParseDuration(term)
		if err != nil {
			return 0, invalid
		}
		if d > (math.MaxInt64-total)/factor {
			return 0, fmt.Errorf("%q is too long; the longest duration is 292y", s)
		}
		total += d * factor
		rest = rest[len(m[0]):]
	}
	if negative {
		return -total, nil
	}
	return total, nil
}

// ParseTime parses an RFC 3339 time, or a date, which means midnight UTC.
func ParseTime(s string) (time.Time, error) {
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if t, err := time.Parse(layout, s); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a time; use a value like 2026-11-30T08:00:00Z or 2026-11-30", s)
}

// TimeOrAgo parses a setting that holds a time, a date, or a duration before now. flag names it in the error.
func TimeOrAgo(flag, s string, now time.Time) (time.Time, error) {
	if ago, err := ParseDuration(s); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	t, err := ParseTime(s)
	if err != nil {
		return t, fmt.Errorf(
			"invalid %s %q: expected a time like 2026-11-30T08:00:00Z, a date like 2026-11-30, or a duration like "+
				"2h or 7d", flag, s)
	}
	return t, nil
}
