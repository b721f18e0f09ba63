package console

import (
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
)

const (
	day     = 24 * time.Hour
	maxBars = 12
)

// barWidths are the possible widths of a bar. A histogram takes the smallest with which its bars cover all expiries.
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

// barEnds are the upper bounds of the bars of all widths, in order. Servers count the certificates between them, so
// that the width can be chosen after adding up the counts.
var barEnds = func() (all []time.Duration) {
	for _, width := range barWidths {
		for i := range time.Duration(maxBars) {
			all = append(all, (i+1)*width)
		}
	}
	return collect.Distinct(all)
}()

// expiryBounds returns barEnds as Unix times after now, which is the form that an IdentityQuery takes.
func expiryBounds(now time.Time) []int64 {
	return collect.Map(barEnds, func(end time.Duration) int64 { return now.Add(end).Unix() })
}

// newHistogram builds the chart from the counts of a query that was made with expiryBounds(now).
func newHistogram(counts *adminv1.IdentityCounts, now time.Time, query url.Values) *histogram {
	longest := max(0, time.Unix(counts.LastExpiry, 0).Sub(now.Truncate(time.Second)))
	var width time.Duration
	for _, width = range barWidths {
		if longest <= maxBars*width {
			break
		}
	}
	h := &histogram{Bars: make([]bar, maxBars)}
	// ByExpiry[i] counts the certificates between barEnds[i-1] and barEnds[i]. Its last element counts those beyond all
	// bounds. With a width of 1m, the count that ends at 2m belongs to bar 1, hence the -1.
	for i, n := range counts.ByExpiry {
		b := &h.Bars[maxBars-1]
		if i < len(barEnds) {
			b = &h.Bars[min((barEnds[i]-1)/width, maxBars-1)]
		}
		b.Count += int(n)
		h.Most = max(h.Most, b.Count)
	}
	for i := range h.Bars {
		b := &h.Bars[i]
		b.From = time.Duration(i) * width
		b.To = time.Duration(i+1) * width
		if i == maxBars-1 {
			b.To = max(b.To, longest)
		}
		if b.Count > 0 {
			b.Height = max(2, 100*b.Count/h.Most)
		}
		name := fmt.Sprintf("%s-%s", b.From, b.To)
		b.Link = Link("identities", query, "after", "", "before", "", "expires", name)
		b.Selected = name == query.Get("expires")
	}
	return h
}

// rangeOf parses the parameter "expires" of a bar's link, such as "1h0m0s-2h0m0s". It returns nil for anything else.
func rangeOf(s string) *bar {
	first, second, _ := strings.Cut(s, "-")
	from, err1 := time.ParseDuration(first)
	to, err2 := time.ParseDuration(second)
	if err1 != nil || err2 != nil {
		return nil
	}
	return &bar{From: from, To: to}
}

// bounds returns the bar's range in Unix times. after is 0 for the first bar, so that it includes expired certificates.
func (b bar) bounds(now time.Time) (after, by int64) {
	if b.From > 0 {
		after = now.Add(b.From).Unix()
	}
	return after, now.Add(b.To).Unix()
}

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
