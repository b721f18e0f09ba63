package console

import (
	"fmt"
	"net/url"
	"strings"
	"time"
)

const (
	day     = 24 * time.Hour
	maxBars = 12
)

// barWidths are the round steps from which a histogram takes the smallest that covers all expiries.
var barWidths = []time.Duration{
	5 * time.Second, 10 * time.Second, 30 * time.Second, time.Minute, 5 * time.Minute, 10 * time.Minute,
	30 * time.Minute, time.Hour, 2 * time.Hour, 4 * time.Hour, 6 * time.Hour, 12 * time.Hour, day, 3 * day, 10 * day,
	30 * day, 365 * day,
}

// histogram counts certificates by their remaining lifetime.
type histogram struct {
	Bars []bar
	Most int // the count of the tallest bar
}

// bar counts the certificates with more than From and at most To left. The first bar includes expired ones.
type bar struct {
	From, To time.Duration
	Count    int
	Height   int    // percent
	Link     string // lists the certificates
	Selected bool
}

func newHistogram(all []identity, now time.Time, query url.Values) *histogram {
	var longest time.Duration
	for i := range all {
		longest = max(longest, all[i].Expires.Sub(now))
	}
	var width time.Duration
	for _, width = range barWidths {
		if longest <= maxBars*width {
			break
		}
	}
	h := &histogram{Bars: make([]bar, maxBars)}
	for i := range all {
		b := &h.Bars[min(max(all[i].Expires.Sub(now)-1, 0)/width, maxBars-1)]
		b.Count++
		h.Most = max(h.Most, b.Count)
	}
	for i := range h.Bars {
		b := &h.Bars[i]
		b.From, b.To = time.Duration(i)*width, time.Duration(i+1)*width
		if i == maxBars-1 {
			b.To = max(b.To, longest)
		}
		if b.Count > 0 {
			b.Height = max(2, 100*b.Count/h.Most)
		}
		name := fmt.Sprintf("%s-%s", b.From, b.To)
		b.Link, b.Selected = link("identities", query, "page", "", "expires", name), name == query.Get("expires")
	}
	return h
}

// rangeOf parses the parameter in a bar's link. It returns nil for anything else.
func rangeOf(s string) *bar {
	first, second, _ := strings.Cut(s, "-")
	from, err1 := time.ParseDuration(first)
	to, err2 := time.ParseDuration(second)
	if err1 != nil || err2 != nil {
		return nil
	}
	return &bar{From: from, To: to}
}

func (b bar) contains(left time.Duration) bool { return (left > b.From || b.From == 0) && left <= b.To }

// Top returns the distance from the top of the chart, in percent.
func (b bar) Top() int { return 100 - b.Height }

// Start returns the lower bound, for labels.
func (b bar) Start() string { return brief(b.From) }

// End returns the upper bound, for labels.
func (b bar) End() string { return brief(b.To) }

// brief writes a duration in the largest unit that divides it.
func brief(d time.Duration) string {
	switch {
	case d == 0:
		return "0"
	case d%day == 0 && d > day:
		return fmt.Sprintf("%dd", d/day)
	case d%time.Hour == 0:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d%time.Minute == 0:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%ds", d/time.Second)
}
