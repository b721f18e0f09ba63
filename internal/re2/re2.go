// Package re2 predicts whether Envoy accepts a regular expression.
package re2

import "regexp/syntax"

// maxProgram is Envoy's default limit on the size of an RE2 program. It rejects a whole update that exceeds it.
const maxProgram = 100

// Fits reports whether an expression is valid and within Envoy's limit. It errs on the side of false.
func Fits(expr string) bool {
	re, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return false
	}
	prog, err := syntax.Compile(re.Simplify())
	if err != nil {
		return false
	}
	size := 4
	for _, in := range prog.Inst {
		switch in.Op {
		case syntax.InstRune, syntax.InstRuneAny, syntax.InstRuneAnyNotNL: // RE2 spells out the UTF-8 sequences
			size += 9 + len(in.Rune)/2
		default:
			size++
		}
	}
	return size <= maxProgram
}
