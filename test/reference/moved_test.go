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

// Earlier releases print links such as docs/alerts.md#chanceryserverdown. Each such page has a stand-in, with the same
// headings, that links to the page's new place. On the site it redirects.
func TestLinksOfReleasesStillWork(t *testing.T) {
	const source = "testdata/released-links.txt"
	anchors := map[string][]string{}
	for line := range strings.Lines(read(t, source)) {
		if name, anchor, found := strings.Cut(strings.TrimSpace(line), "#"); found && name != "" {
			anchors[name] = append(anchors[name], anchor)
		} else if name != "" && anchors[name] == nil {
			anchors[name] = []string{}
		}
	}
	for name := range anchors {
		checkPage(t, "docs/"+name, source, standIn(t, name, anchors[name]))
	}

	entries, err := os.ReadDir(filepath.Join(root, "docs"))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".md" && e.Name() != "README.md" && anchors[e.Name()] == nil {
			t.Errorf("move docs/%s into one of the manual's directories", e.Name())
		}
	}
}

func standIn(t *testing.T, name string, anchors []string) string {
	t.Helper()
	found, _ := filepath.Glob(filepath.Join(root, "docs", "*", name))
	if len(found) != 1 {
		t.Fatalf("releases link to %s, so one page must have that name; found %q", name, found)
	}
	target := filepath.Base(filepath.Dir(found[0])) + "/" + name
	headings := map[string]string{}
	for _, m := range heading.FindAllStringSubmatch(read(t, found[0]), -1) {
		headings[strings.ReplaceAll(notInSlug.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")] = m[1]
	}
	text := fmt.Sprintf("# This page has moved\n\nIt is now [%s](%[1]s).\n", target)
	for _, anchor := range anchors {
		if headings[anchor] == "" {
			t.Errorf("releases link to the heading #%s of docs/%s, which is gone", anchor, target)
		}
		text += fmt.Sprintf("\n## %s\n\nSee [%s](%s#%s).\n", headings[anchor], target, target, anchor)
	}
	return text
}
