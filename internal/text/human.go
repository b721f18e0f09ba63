package text

import (
	"fmt"
	"strings"
	"time"
)

type integer interface {
	~int | ~int32 | ~int64 | ~uint | ~uint32 | ~uint64
}

// Count returns a number with a regular noun, such as "1 policy" or "2 policies".
func Count[N integer](n N, noun string) string {
	plural := noun + "s"
	if stem, ok := strings.CutSuffix(noun, "y"); ok && strings.TrimRight(stem, "aeiou") == stem {
		plural = stem + "ies"
	} else if strings.HasSuffix(noun, "s") || strings.HasSuffix(noun, "sh") || strings.HasSuffix(noun, "ch") {
		plural = noun + "es"
	}
	return Phrase(n, noun, plural)
}

// Phrase returns a number with the words that agree with it, such as "1 entry is" or "2 entries are".
func Phrase[N integer](n N, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// List joins up to most items with commas, and counts the rest, as in "a, b and 3 more".
func List(items []string, most int) string {
	return Sample(items[:min(len(items), most)], len(items))
}

// Sample joins items with commas, and counts how many more there are in total, as in "a, b and 3 more".
func Sample(items []string, total int) string {
	if total <= len(items) {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items, ", "), total-len(items))
}

// First returns the first items, followed by one such as "and 3 more" if there are more than most.
func First(items []string, most int) []string {
	if len(items) <= most {
		return items
	}
	return append(items[:most:most], fmt.Sprintf("and %d more", len(items)-most))
}

// Bytes returns a size in binary units, such as "512 B" or "71.8 GiB".
func Bytes[N integer](n N) string {
	size := float64(n)
	unit := "B"
	for _, next := range []string{"KiB", "MiB", "GiB", "TiB", "PiB"} {
		if size < 1023.95 { // more would be rounded to 1024
			break
		}
		size /= 1024
		unit = next
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", size), ".0") + " " + unit
}

// Duration returns a non-negative duration rounded down to two adjacent units, such as "7 d" or "1 h 30 min".
func Duration(d time.Duration) string {
	units := []struct {
		size time.Duration
		name string
	}{{day, "d"}, {time.Hour, "h"}, {time.Minute, "min"}, {time.Second, "s"}}
	for len(units) > 1 && d < units[0].size {
		units = units[1:]
	}
	s := fmt.Sprintf("%d %s", d/units[0].size, units[0].name)
	if rest := d % units[0].size; len(units) > 1 && rest >= units[1].size {
		s += fmt.Sprintf(" %d %s", rest/units[1].size, units[1].name)
	}
	return s
}

// FlagValue returns a duration exactly, as a person would type it in a flag, such as "14d" or "1h30m".
func FlagValue(d time.Duration) string {
	s := d.String()
	switch {
	case d == 0:
		return "0"
	case d%day == 0:
		return fmt.Sprintf("%dd", d/day)
	case d%time.Hour == 0:
		return strings.TrimSuffix(s, "0m0s")
	case d%time.Minute == 0:
		return strings.TrimSuffix(s, "0s")
	}
	return s
}
