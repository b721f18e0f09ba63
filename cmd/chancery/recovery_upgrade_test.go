package main

import (
	"os"
	"strings"
	"testing"
)

// upgradeTest takes a new installation back to the format of 0.3.0, and then finishes the upgrade.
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
}
