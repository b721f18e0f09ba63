package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Pair is two kinds of operation, in alphabetical order.
type Pair [2]string

func pairOf(a, b string) Pair { return Pair{min(a, b), max(a, b)} }

// overlaps finds the operations of a run that overlap. An operation lasts until the SVIDs from before it have expired.
type overlaps struct {
	ends  map[string]time.Time // by kind
	pairs []Pair
}

func (o *overlaps) add(s *sim, kind string) {
	for other, end := range o.ends {
		if p := pairOf(kind, other); time.Now().Before(end) && !slices.Contains(o.pairs, p) {
			o.pairs = append(o.pairs, p)
		}
	}
	if o.ends == nil {
		o.ends = map[string]time.Time{}
	}
	o.ends[kind] = time.Now().Add(s.layout.TTL)
}

const generatedRootOnly = "A parent must generate its root, so its issuers come from no outside source"

// cannotOverlap says why some pairs never overlap.
var cannotOverlap = map[Pair]string{
	pairOf("external issuer", "forget or allow cluster"): generatedRootOnly,
	pairOf("external issuer", "rebuild cluster"):         generatedRootOnly,
}

func kinds() (all []string) {
	for _, op := range operations {
		if op.kind != "" {
			addOnce(&all, op.kind)
		}
	}
	return all
}

// overlapTable returns a Markdown table with the number of runs in which each pair overlapped, or why it cannot.
func overlapTable(runs map[Pair]int) string {
	var b strings.Builder
	all := kinds()
	b.WriteString("| |")
	for i := range all {
		fmt.Fprintf(&b, " %d |", i+1)
	}
	b.WriteString("\n| --- |" + strings.Repeat(" --- |", len(all)) + "\n")
	var notes []string
	for i, row := range all {
		fmt.Fprintf(&b, "| %d. %s |", i+1, row)
		for _, column := range all[:i+1] {
			p := pairOf(row, column)
			cell := fmt.Sprint(runs[p])
			if why := cannotOverlap[p]; why != "" && runs[p] == 0 {
				addOnce(&notes, why)
				cell = string(rune('a' + slices.Index(notes, why)))
			}
			fmt.Fprintf(&b, " %s |", cell)
		}
		b.WriteString(strings.Repeat(" |", len(all)-i-1) + "\n")
	}
	b.WriteString("\n")
	for i, why := range notes {
		fmt.Fprintf(&b, "- **%c**: %s.\n", 'a'+i, why)
	}
	return b.String()
}
