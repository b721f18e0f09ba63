// Package manual gives tests the code blocks of the manual, so that they run what its readers run.
package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// Commands returns the sh blocks of a section. The page's path is relative to docs.
func Commands(t testing.TB, page, heading string) []string {
	t.Helper()
	return Blocks(t, page, heading, "sh")
}

// Blocks returns a section's blocks in one language, including those of its subsections. There must be at least one.
func Blocks(t testing.TB, page, heading, language string) (blocks []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(process.Root(t), "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, block[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no %s block under %q", page, language, heading)
	}
	return blocks
}
