package docs

import (
	"encoding/xml"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The site's search ranks titles and headings far above other text, and matches the beginnings of words. So a user's
// words must lead to the answer by those alone, and to few other pages.
func TestSearchFindsAnswers(t *testing.T) {
	const mostPages = 3
	all := pages(t)
	for query, answer := range map[string]string{
		"pod dns name":         "docs/traffic/naming.md",
		"nginx files":          "docs/identities/files.md",
		"backup restore":       "docs/operate/recovery.md",
		"server is down":       "docs/operate/troubleshoot.md",
		"monitor hosts":        "docs/install/production.md",
		"longer certificate":   "docs/install/production.md",
		"upgrade hosts":        "docs/install/production.md",
		"two servers":          "docs/install/production.md",
		"cert-manager webhook": "docs/identities/secrets.md",
		"ci job":               "docs/identities/attestation.md",
		"github actions":       "docs/identities/attestation.md",
		"team":                 "docs/operate/admin.md",
		"laptop":               "docs/identities/attestation.md",
		"python":               "docs/identities/use-an-identity.md",
		"java":                 "docs/identities/use-an-identity.md",
	} {
		var found []string
		for name, p := range all {
			if strings.HasPrefix(name, "docs/") && p.hasHeadingFor(query) {
				found = append(found, name)
			}
		}
		if !slices.Contains(found, answer) || len(found) > mostPages {
			t.Errorf("%q finds %q; want %s among at most %d pages", query, found, answer, mostPages)
		}
	}
}

// hasHeadingFor reports whether one heading and the page's title together have every word of the query.
func (p *page) hasHeadingFor(query string) bool {
	return slices.ContainsFunc(p.anchors, func(anchor string) bool {
		words := "-" + p.anchors[0] + "-" + anchor
		lacks := func(word string) bool { return !strings.Contains(words, "-"+word) }
		return !slices.ContainsFunc(strings.Fields(query), lacks)
	})
}

var (
	mermaid = regexp.MustCompile("(?m)^ *``` *mermaid")
	diagram = regexp.MustCompile(`!\[([^\]]*)\]\(([^)]+\.svg)\)`)
	// loads matches what could make an SVG load another file or run code.
	loads = regexp.MustCompile(`href|@import|url\([^#]|<script`)
)

// The site could draw Mermaid only with a script from another site, and shows its source instead.
func TestDiagramsNeedNoNetwork(t *testing.T) {
	checked := 0
	for name, p := range pages(t) {
		if !strings.HasPrefix(name, "docs/") {
			continue
		}
		if mermaid.MatchString(readFile(t, name)) {
			t.Errorf("%s has Mermaid source; commit an SVG file instead", name)
		}
		for _, m := range diagram.FindAllStringSubmatch(p.prose, -1) {
			checked++
			description := m[1]
			file := path.Join(path.Dir(name), m[2])
			svg := readFile(t, file)
			if description == "" {
				t.Errorf("%s does not describe %s", name, file)
			}
			if err := xml.Unmarshal([]byte(svg), new(struct{})); err != nil {
				t.Errorf("%s: %v", file, err)
			}
			if found := loads.FindString(svg); found != "" {
				t.Errorf("%s is not self-contained: it has %q", file, found)
			}
			if !strings.Contains(svg, "prefers-color-scheme: dark") {
				t.Errorf("%s has no dark colors", file)
			}
		}
	}
	if checked == 0 {
		t.Error("found no diagram")
	}
}
