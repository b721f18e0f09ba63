package text

import (
	"testing"
	"time"
)

func TestText(t *testing.T) {
	for _, c := range [][2]string{
		{Clip("naïve", 3), "na"},
		{Clip("a\xffb", 9), "ab"},
		{Shorten("naïve", 6), "naïve"},
		{Shorten("naïve", 4), "naï..."},
		{Time(time.Date(2030, 1, 2, 3, 4, 5, 6, time.FixedZone("", 3600))), "2030-01-02T02:04:05Z"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}

func TestReplaceUnprintable(t *testing.T) {
	if got, want := ReplaceUnprintable("é b\x1b[2J\n\u202e", '?'), "é b?[2J??"; got != want {
		t.Errorf("got %q; want %q", got, want)
	}
}
