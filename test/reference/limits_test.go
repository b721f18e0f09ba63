package reference

import (
	"go/ast"
	"go/constant"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const limitsSource = "testdata/limits.txt"

var (
	placeholder = regexp.MustCompile(`\{\{(count|size) ([\w/]+)\.(\w+)\}\}`)
	namedTest   = regexp.MustCompile("`([a-z][a-z0-9/]*): ((?:Test|Fuzz)\\w+)`")
)

func TestLimitsPage(t *testing.T) {
	scopes := map[string]*types.Scope{}
	text := placeholder.ReplaceAllStringFunc(withoutTests(read(t, limitsSource)), func(s string) string {
		m := placeholder.FindStringSubmatch(s)
		format := m[1]
		dir := m[2]
		name := m[3]
		if scopes[dir] == nil {
			scopes[dir] = declarations(dir, product(t)[dir])
		}
		c, ok := scopes[dir].Lookup(name).(*types.Const)
		if !ok || c.Val().Kind() != constant.Int {
			t.Errorf("%s: %s has no integer constant %s that can be evaluated without imports", limitsSource, dir, name)
			return s
		}
		n, _ := constant.Int64Val(c.Val())
		if format == "size" {
			return size(n)
		}
		return count(n)
	})
	if strings.Contains(text, "{{") {
		t.Errorf("%s has a placeholder that was not replaced", limitsSource)
	}
	checkPage(t, "docs/reference/limits.md", limitsSource, text)
}

func TestLimitsNameRealTests(t *testing.T) {
	named := namedTest.FindAllStringSubmatch(read(t, limitsSource), -1)
	if len(named) == 0 {
		t.Fatalf("%s names no tests", limitsSource)
	}
	for _, m := range named {
		files, _ := filepath.Glob(filepath.Join(root, m[1], "*_test.go"))
		declares := func(file string) bool { return strings.Contains(read(t, file), "\nfunc "+m[2]+"(") }
		if !slices.ContainsFunc(files, declares) {
			t.Errorf("%s: %s has no %s", limitsSource, m[1], m[2])
		}
	}
}

// declarations evaluates a package without its imports, which is enough for its own constants. The errors that the
// missing imports cause are ignored.
func declarations(dir string, files []*ast.File) *types.Scope {
	config := types.Config{IgnoreFuncBodies: true, Error: func(error) {}}
	p, _ := config.Check(dir, positions, files, nil)
	return p.Scope()
}

// withoutTests removes the last column of each table in which it is named "Tests".
func withoutTests(text string) string {
	lines := strings.Split(text, "\n")
	cut := false
	for i, line := range lines {
		cut = strings.HasSuffix(line, "| Tests |") || (cut && strings.HasPrefix(line, "|"))
		if cut {
			lines[i] = line[:strings.LastIndex(strings.TrimSuffix(line, "|"), "|")+1]
		}
	}
	return strings.Join(lines, "\n")
}

func count(n int64) string {
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func size(n int64) string {
	switch {
	case n >= 1<<20 && n%(1<<19) == 0:
		return strconv.FormatFloat(float64(n)/(1<<20), 'f', -1, 64) + " MiB"
	case n%(1<<10) == 0:
		return count(n>>10) + " KiB"
	}
	return count(n) + " bytes"
}
