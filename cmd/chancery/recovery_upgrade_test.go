package main

import (
	"os"
	"strings"
	"testing"
)

// upgradeTest takes a new installation back to format 5, and then finishes the upgrade.
func upgradeTest(t *testing.T, blocks []string) {
	page, err := os.ReadFile("../../docs/state.md")
	if err != nil {
		t.Fatal(err)
	}
	s := initialized(t, "")
	s.serve()
	for _, block := range []string{blocks[1], blocks[0]} {
		if out := s.sh(block); !strings.Contains(string(page), "```text\n"+strings.TrimSpace(out)+"\n```") {
			t.Errorf("the page does not show the output of %s:\n%s", block, out)
		}
	}
}
