package house

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// Nothing can seed the top-level functions of math/rand, so a test that depends on them depends on luck.
func TestAllRandomnessCanBeSeeded(t *testing.T) {
	for _, f := range sources(t, repository) {
		for _, line := range unseededDraws(f) {
			t.Errorf("%s:%d: use internal/random, or in a test a generator of internal/testenv", f.path, line)
		}
	}
}

func TestUnseededDrawsAreFound(t *testing.T) {
	for text, want := range map[string]int{
		`import "math/rand/v2"; var n = rand.N(9)`:                              1,
		`import mrand "math/rand"; var f = mrand.Float64`:                       1,
		`import "math/rand/v2"; var r *rand.Rand = rand.New(rand.NewPCG(1, 2))`: 0,
		`import "crypto/rand"; var s = rand.Text()`:                             0,
	} {
		tree := fstest.MapFS{"a.go": {Data: []byte("package a; " + text)}}
		if got := len(unseededDraws(sources(t, tree)[0])); got != want {
			t.Errorf("%s: found %d, want %d", text, got, want)
		}
	}
}

func unseededDraws(f source) (lines []int) {
	i := slices.IndexFunc(f.Imports, func(s *ast.ImportSpec) bool { return strings.HasPrefix(s.Path.Value, `"math/rand`) })
	if i < 0 {
		return nil
	}
	name := "rand"
	if alias := f.Imports[i].Name; alias != nil {
		name = alias.Name
	}
	for n := range ast.Preorder(f.File) {
		s, ok := n.(*ast.SelectorExpr)
		if !ok {
			continue
		}
		from, _ := s.X.(*ast.Ident)
		isType := slices.Contains([]string{"Rand", "Source", "PCG", "ChaCha8"}, s.Sel.Name)
		if from != nil && from.Name == name && !isType && !strings.HasPrefix(s.Sel.Name, "New") {
			lines = append(lines, f.fset.Position(s.Pos()).Line)
		}
	}
	return lines
}
