package text

import (
	"strings"
	"testing"
)

func TestNearest(t *testing.T) {
	names := []string{"n", "list", "state", "status", "registration", "issuanceLog"}
	for word, want := range map[string]string{
		"registrations": "registration", "issuenceLog": "issuanceLog", "ISSUANCELOG": "issuanceLog",
		"lsit": "list", "stauts": "status", "stat": "state", "statis": "status",
		"": "", "x": "", "colour": "", "lust2": "", strings.Repeat("list", 1<<20): "",
	} {
		if got := Nearest(word, names); got != want {
			t.Errorf("%.20q: got %q, want %q", word, got, want)
		}
	}
}

func TestDistance(t *testing.T) {
	for pair, want := range map[[2]string]int{
		{"", ""}: 0, {"", "abc"}: 3, {"nobody", "nobdoy"}: 1, {"billing", "biling"}: 1, {"kitten", "sitting"}: 3,
	} {
		there := Distance(pair[0], pair[1])
		back := Distance(pair[1], pair[0])
		if there != want || back != want {
			t.Errorf("%q: got %d and %d, want %d", pair, there, back, want)
		}
	}
}
