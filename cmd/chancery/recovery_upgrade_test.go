package main

import (
	"os"
	"strings"
	"testing"
)

// upgradeTest takes a new installation back to the previous format, and then finishes the upgrade. It repeats that with
// the format of 0.3.0, which the changelog describes.
func upgradeTest(t *testing.T, blocks []string) {
	page, err := os.ReadFile("../../docs/reference/upgrades.md")
	if err != nil {
		t.Fatal(err)
	}
	s := initialized(t, "")
	s.serve()
	for _, block := range []string{blocks[1], blocks[0]} {
		_, rest, _ := strings.Cut(string(page), block+"```\n\n```text\n")
		shown, _, _ := strings.Cut(rest, "```")
		if out := s.sh(block); shown == "" || !strings.HasPrefix(out, shown) {
			t.Errorf("the page shows\n%sbut the output is\n%s", shown, out)
		}
	}
	for _, step := range []struct{ command, want string }{
		{"downgrade --to 8", "Lowered the state's format from 14 to 8. A release that reads format 8 can start now.\n"},
		{"upgrade", "Raised the state's format from 8 to 14.\nReleases up to 0.7.0 cannot start on format 14. " +
			"To go back to one, first run `chancery state downgrade --to 8`.\n"},
	} {
		if out := s.sh("chancery state " + step.command + " -c server.yaml"); !strings.HasPrefix(out, step.want) {
			t.Errorf("want\n%sbut the output is\n%s", step.want, out)
		}
	}
}
