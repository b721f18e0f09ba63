package reference

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	heading   = regexp.MustCompile(`(?m)^#+ (.*)`)
	notInSlug = regexp.MustCompile(`[^\pL\pN _-]`)
)

// The alert rules of earlier releases link to headings such as docs/alerts.md#chanceryserverdown. That page is a
// stand-in, with the same headings, that links to the runbooks. On the site it redirects.
func TestLinksOfReleasesStillWork(t *testing.T) {
	const source = "testdata/released-links.txt"
	var anchors []string
	for line := range strings.Lines(read(t, source)) {
		if !strings.HasPrefix(line, "#") {
			anchors = append(anchors, strings.TrimSpace(line))
		}
	}
	checkPage(t, "docs/alerts.md", source, standIn(t, "reference/alerts.md", anchors))

	entries, err := os.ReadDir(filepath.Join(root, "docs"))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".md" && e.Name() != "README.md" && e.Name() != "alerts.md" {
			t.Errorf("move docs/%s into one of the manual's directories", e.Name())
		}
	}
}

func standIn(t *testing.T, target string, anchors []string) string {
	t.Helper()
	headings := headingsOf(t, target)
	text := fmt.Sprintf("# This page has moved\n\nIt is now [%s](%[1]s).\n", target)
	for _, anchor := range anchors {
		if headings[anchor] == "" {
			t.Errorf("releases link to the heading #%s of docs/%s, which is gone", anchor, target)
		}
		text += fmt.Sprintf("\n## %s\n\nSee [%s](%s#%s).\n", headings[anchor], target, target, anchor)
	}
	return text
}

// The binary of 0.4.0 prints links to the main branch. Later ones link to their own tag.
func TestPagesThatReleasesLinkToExist(t *testing.T) {
	for line := range strings.Lines(read(t, "testdata/released-pages.txt")) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		page, anchor, hasAnchor := strings.Cut(strings.TrimSpace(line), "#")
		if headings := headingsOf(t, page); hasAnchor && headings[anchor] == "" {
			t.Errorf("a release links to the heading #%s of docs/%s, which is gone", anchor, page)
		}
	}
}

// headingsOf returns the headings of a page of the manual, by their anchors.
func headingsOf(t *testing.T, page string) map[string]string {
	t.Helper()
	headings := map[string]string{}
	for _, m := range heading.FindAllStringSubmatch(read(t, filepath.Join(root, "docs", page)), -1) {
		headings[strings.ReplaceAll(notInSlug.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")] = m[1]
	}
	return headings
}
