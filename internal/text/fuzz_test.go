package text

import (
	"strings"
	"testing"
	"time"
)

func FuzzParseDuration(f *testing.F) {
	for _, seed := range []string{
		"90s", "1.5d", "-1y2w", "292y", "293y", "+d", "1d-1h",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got, err := ParseDuration(s)
		if want, stdErr := time.ParseDuration(s); stdErr == nil && (err != nil || got != want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
		if err == nil && got != 0 && (got < 0) != strings.HasPrefix(s, "-") {
			t.Errorf("overflowed to %v", got)
		}
	})
}
