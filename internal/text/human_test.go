package text

import (
	"strings"
	"testing"
	"time"
)

func TestFormats(t *testing.T) {
	for want, got := range map[string]string{
		"0 warnings": Count(0, "warning"), "1 warning": Count(1, "warning"), "1 policy": Count(uint64(1), "policy"),
		"2 policies": Count(2, "policy"), "2 JWT keys": Count(2, "JWT key"), "3 hashes": Count(3, "hash"),
		"1 entry is": Phrase(1, "entry is", "entries are"), "2 entries are": Phrase(2, "entry is", "entries are"),
		"0 B": Bytes(0), "1023 B": Bytes(1023), "4.9 KiB": Bytes(5000), "1 MiB": Bytes(1<<20 - 1),
		"71.8 GiB": Bytes(uint64(73498 << 20)),
		"0 s":      Duration(time.Millisecond), "1 min 1 s": Duration(61 * time.Second), "7 d": Duration(7 * day),
		"1 h": Duration(time.Hour + time.Second), "1 h 30 min": Duration(90 * time.Minute),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFlagValueParsesBack(t *testing.T) {
	for _, value := range []string{"0", "500ms", "30s", "10m", "1m30s", "10h", "1h30m", "36h", "14d"} {
		if d, err := ParseDuration(value); err != nil || FlagValue(d) != value {
			t.Errorf("%s: got %s, %v", value, FlagValue(d), err)
		}
	}
}

func TestLongListsAreCut(t *testing.T) {
	items := []string{"a", "b", "c"}
	for most, want := range map[int][2]string{
		1: {"a and 2 more", "a; and 2 more"},
		3: {"a, b, c", "a; b; c"},
	} {
		if got := [2]string{List(items, most), strings.Join(First(items, most), "; ")}; got != want {
			t.Errorf("at most %d: %q; want %q", most, got, want)
		}
	}
	if items[1] != "b" {
		t.Errorf("the caller's list has changed: %q", items)
	}
}
