package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/health"
)

// findingsReference renders the catalogue of findings as a table, sorted by ID.
func findingsReference() string {
	entries := slices.Clone(health.Catalogue)
	slices.SortFunc(entries, func(a, b health.Entry) int { return strings.Compare(a.ID, b.ID) })
	var b strings.Builder
	b.WriteString("\n| Finding | Severity | Grace | Meaning | Remedy |\n| --- | --- | --- | --- | --- |\n")
	for _, e := range entries {
		var severities []string
		for _, s := range e.Severities {
			severities = append(severities, string(s))
		}
		grace := ""
		if d := health.Grace(e.ID); d > 0 {
			grace = health.Span(d)
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %s |\n", e.ID, strings.Join(severities, ", "), grace,
			markdownCell(markdownText(e.Meaning)), markdownCell(markdownText(e.Remedy)))
	}
	return b.String()
}

func TestFindingsReference(t *testing.T) {
	checkReferencePage(t, "docs/reference/findings.md", findingsReference())
}
