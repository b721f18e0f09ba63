package house

import (
	"go/ast"
	"slices"
	"testing"
	"testing/fstest"
)

// A reader expects the header of an if or switch to compute its condition, and overlooks a lasting change there.
func TestHeadersAssignToNoFields(t *testing.T) {
	for _, f := range sources(t, repository) {
		for _, line := range headersThatAssignToFields(f) {
			t.Errorf("%s:%d: the if or switch header assigns to a field; move the assignment to a line of its own",
				f.path, line)
		}
	}
}

func TestAssignmentsToFieldsAreFound(t *testing.T) {
	for statement, want := range map[string]int{
		"if t.f = 1; ok {}":                  1,
		"if err, t.f = g(); ok {}":           1,
		"if t.m[k][0] += 1; ok {}":           1,
		"if (*t.p)++; ok {}":                 1,
		"if ok {} else if t.f--; ok {}":      1,
		"switch t.f = 1; {}":                 1,
		"switch t.f = 1; v.(type) {}":        1,
		"if g(func() { t.f = 1 }); ok {}":    0,
		"if v := t.f; ok { t.f = v }":        0,
		"if m[t.f], err = g(); err == nil{}": 0,
	} {
		tree := fstest.MapFS{"a.go": {Data: []byte("package a; func f() {" + statement + "}")}}
		if got := len(headersThatAssignToFields(sources(t, tree)[0])); got != want {
			t.Errorf("%s: found %d, want %d", statement, got, want)
		}
	}
}

func headersThatAssignToFields(f source) (lines []int) {
	if ast.IsGenerated(f.File) {
		return nil
	}
	for n := range ast.Preorder(f.File) {
		var header ast.Stmt
		switch s := n.(type) {
		case *ast.IfStmt:
			header = s.Init
		case *ast.SwitchStmt:
			header = s.Init
		case *ast.TypeSwitchStmt:
			header = s.Init
		}
		if slices.ContainsFunc(assignedBy(header), isInField) {
			lines = append(lines, f.fset.Position(n.Pos()).Line)
		}
	}
	return lines
}

func assignedBy(s ast.Stmt) []ast.Expr {
	switch s := s.(type) {
	case *ast.AssignStmt:
		return s.Lhs
	case *ast.IncDecStmt:
		return []ast.Expr{s.X}
	}
	return nil
}

// isInField reports whether an expression is a field, an element of one, or what one points to.
func isInField(e ast.Expr) bool {
	switch e := ast.Unparen(e).(type) {
	case *ast.SelectorExpr:
		return true
	case *ast.IndexExpr:
		return isInField(e.X)
	case *ast.StarExpr:
		return isInField(e.X)
	}
	return false
}
