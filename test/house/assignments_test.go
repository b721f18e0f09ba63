package house

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
	"testing/fstest"
)

// A statement assigns one value. It may assign several only where they depend on each other, as in a swap.
func TestAssignmentsAreSingle(t *testing.T) {
	for _, f := range sources(t, repository) {
		isTest := strings.HasSuffix(f.path, "_test.go") || strings.HasPrefix(f.path, "test/")
		if isTest || ast.IsGenerated(f.File) {
			continue
		}
		for _, line := range unrelatedAssignments(f) {
			t.Errorf("%s:%d: assign each value in a statement of its own", f.path, line)
		}
	}
}

func TestUnrelatedAssignmentsAreFound(t *testing.T) {
	for statement, want := range map[string]int{
		"a, b = x, y":                    1,
		"if a, b := f(), g(); a {}":      1,
		"old, t.f = t.f, nil":            1,
		"a, b = f()":                     0,
		"s[i], s[j] = s[j], s[i]":        0,
		"s, first = s[1:], s[0]":         0,
		"for i, n := 0, 9; ; i++ {}":     0,
		"for ; ; i, j = i+1, j-1 {}":     0,
		"for range n { a, b = nil, 0 } ": 1,
	} {
		tree := fstest.MapFS{"a.go": {Data: []byte("package a; func f() {" + statement + "}")}}
		if got := len(unrelatedAssignments(sources(t, tree)[0])); got != want {
			t.Errorf("%s: found %d, want %d", statement, got, want)
		}
	}
}

func unrelatedAssignments(f source) (lines []int) {
	ast.PreorderStack(f.File, nil, func(n ast.Node, parents []ast.Node) bool {
		if a, ok := n.(*ast.AssignStmt); ok && len(a.Rhs) > 1 {
			_, inLoopHeader := parents[len(parents)-1].(*ast.ForStmt) // which has room for only one statement
			if !inLoopHeader && !readsEarlierTarget(a) {
				lines = append(lines, f.fset.Position(a.Pos()).Line)
			}
		}
		return true
	})
	return lines
}

func readsEarlierTarget(a *ast.AssignStmt) bool {
	earlier := map[string]bool{}
	for i, value := range a.Rhs {
		for n := range ast.Preorder(value) {
			if e, ok := n.(ast.Expr); ok && earlier[types.ExprString(e)] {
				return true
			}
		}
		earlier[types.ExprString(a.Lhs[i])] = true
	}
	return false
}
