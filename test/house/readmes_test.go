package house

import (
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var firstCell = regexp.MustCompile("(?m)^\\| `([^`]+)` \\| \\S")

func TestREADMEsListTheirPackages(t *testing.T) {
	all := packages(t)
	for _, top := range []string{"ca", "csr"} {
		var dirs, listed []string
		for _, p := range all {
			if dir, below := strings.CutPrefix(p.dir(), top+"/"); below {
				dirs = append(dirs, dir)
			}
		}
		readme, err := fs.ReadFile(repository, top+"/README.md")
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range firstCell.FindAllStringSubmatch(string(readme), -1) {
			listed = append(listed, m[1])
			if !slices.Contains(dirs, m[1]) {
				t.Errorf("%s/README.md lists %s, which is not a package", top, m[1])
			}
		}
		for _, dir := range dirs {
			if !slices.Contains(listed, dir) {
				t.Errorf("%s/README.md does not list the package %s", top, dir)
			}
		}
	}
}
