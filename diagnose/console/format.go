package console

import (
	"encoding/hex"
	"fmt"
	"html/template"
	"math"
	"regexp"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/rpc"
)

// templateFuncs are the functions that all templates may call.
var templateFuncs = template.FuncMap{
	"ago": ago, "left": left, "stamp": stamp, "number": number, "plural": plural, "short": short,
	"join": strings.Join, "quoted": quoted, "mentions": mentions, "pairs": pairs, "hex": hex.EncodeToString,
	"causes": groupByCause, "fold": fold,
}

// timeOf accepts the forms in which responses hold a time. It returns zero for an absent one.
func timeOf(v any) time.Time {
	switch t := v.(type) {
	case time.Time:
		return t
	case *time.Time:
		if t != nil {
			return *t
		}
	case *timestamppb.Timestamp:
		return rpc.Time(t)
	}
	return time.Time{}
}

// stamp formats a time for a template, as in "2025-01-31 14:00:00 UTC".
func stamp(v any) string {
	if t := timeOf(v); !t.IsZero() {
		return t.UTC().Format(time.DateTime) + " UTC"
	}
	return "unknown"
}

// ago returns the time from v to now.
func ago(now, v any) string {
	const year = 365 * day
	d := max(0, timeOf(now).Sub(timeOf(v)))
	if d < year {
		return health.Span(d)
	}
	return fmt.Sprintf("%g y", math.Round(10*float64(d)/float64(year))/10)
}

// left returns the time from now to v.
func left(now, v any) string { return ago(v, now) }

// number writes an integer with thousands separators.
func number(n any) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func plural(n any, one, many string) string {
	if s := number(n); s != "1" {
		return s + " " + many
	}
	return "1 " + one
}

// short abbreviates a key identifier.
func short(id string) string { return id[:min(len(id), 12)] }

// pairs makes the argument of a template from names and values.
func pairs(all ...any) map[any]any {
	m := map[any]any{}
	for i := 0; i+1 < len(all); i += 2 {
		m[all[i]] = all[i+1]
	}
	return m
}

// segment is a part of a sentence. Templates escape it like any other text.
type segment struct {
	Text   string
	Marked bool
}

// quoted splits a sentence, and marks the parts that are in backquotes. A backquote without a partner stays text.
func quoted(s string) (out []segment) {
	for i, part := range strings.SplitN(s, "`", strings.Count(s, "`")/2*2+1) {
		out = append(out, segment{part, i%2 == 1})
	}
	return out
}

// foldAt is the length, in bytes, of what a long text shows until it is opened.
const foldAt = 200

// folded is a text in two parts. Rest is empty for a short one.
type folded struct{ Start, Rest string }

// fold splits a long text at a space outside backquotes.
func fold(s string) folded {
	for i := foldAt; i < len(s)-foldAt/2; i++ {
		if s[i] == ' ' && strings.Count(s[:i], "`")%2 == 0 {
			return folded{s[:i] + " …", "…" + s[i:]}
		}
	}
	return folded{Start: s}
}

// podMention matches a phrase such as "pod shop/web-0". Its group is the namespace and name.
var podMention = regexp.MustCompile(`\bpod ([a-z0-9][a-z0-9-]*/[a-z0-9](?:[a-z0-9.-]*[a-z0-9])?)`)

// mentions splits a sentence, and marks the names of pods.
func mentions(s string) (out []segment) {
	at := 0
	for _, m := range podMention.FindAllStringSubmatchIndex(s, -1) {
		out = append(out, segment{Text: s[at:m[2]]}, segment{s[m[2]:m[3]], true})
		at = m[3]
	}
	return append(out, segment{Text: s[at:]})
}
