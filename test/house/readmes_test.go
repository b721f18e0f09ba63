package house

import (
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	firstCell = regexp.MustCompile("(?m)^\\| `([^`]+)` \\| \\S")
	codeSpan  = regexp.MustCompile("`([^`]+)`")
)

// TestREADMEsListTheirPackages covers the directories in which live packages and forwarding ones are side by side.
func TestREADMEsListTheirPackages(t *testing.T) {
	all := packages(t)
	for _, top := range []string{"ca", "csr", "cmd/chancery/server"} {
		var live, forwarding []string
		for _, p := range all {
			dir, below := strings.CutPrefix(p.dir(), top+"/")
			if below && slices.Equal(p.GoFiles, []string{"deprecated.go"}) {
				forwarding = append(forwarding, dir)
			} else if below {
				live = append(live, dir)
			}
		}
		readme, err := fs.ReadFile(repository, top+"/README.md")
		if err != nil {
			t.Fatal(err)
		}
		table, list, _ := strings.Cut(string(readme), "\n## Forwarding packages\n")
		checkListed(t, top, "live", firstCell.FindAllStringSubmatch(table, -1), live)
		checkListed(t, top, "forwarding", codeSpan.FindAllStringSubmatch(list, -1), forwarding)
	}
}

func checkListed(t *testing.T, top, kind string, matches [][]string, dirs []string) {
	t.Helper()
	for _, m := range matches {
		if !slices.Contains(dirs, m[1]) {
			t.Errorf("%s/README.md lists %s, which is not a %s package", top, m[1], kind)
		}
	}
	for _, dir := range dirs {
		if !slices.ContainsFunc(matches, func(m []string) bool { return m[1] == dir }) {
			t.Errorf("%s/README.md does not list the %s package %s", top, kind, dir)
		}
	}
}
