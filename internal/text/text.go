// Package text formats values for messages and logs, and parses the durations and times that people write.
package text

import (
	"strings"
	"time"
	"unicode"
)

// Clip returns at most n bytes of s, as valid UTF-8.
func Clip(s string, n int) string { return strings.ToValidUTF8(s[:min(len(s), n)], "") }

// Shorten is like Clip, but appends "..." to the n bytes if s is longer.
func Shorten(s string, n int) string {
	if len(s) > n {
		return Clip(s, n) + "..."
	}
	return Clip(s, n)
}

// Time formats t in UTC, as in RFC 3339.
func Time(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// ReplaceUnprintable replaces each non-printable character, such as a terminal escape, in untrusted text.
func ReplaceUnprintable(s string, with rune) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return with
	}, s)
}
