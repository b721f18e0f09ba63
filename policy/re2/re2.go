// Package re2 predicts whether Envoy accepts a regular expression.
//
// Before version 1.40, Envoy rejects an expression whose RE2 program has more than 100 instructions, and the whole
// update with it. Go's compiler has the same design as RE2's, so the size is derived from Go's program.
package re2

import (
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxProgram is the default of Envoy's re2.max_program_size.error_level.
const maxProgram = 100

// maxExpr bounds the work for one expression, in bytes.
const maxExpr = 2048

// Fits reports whether an expression is valid and within Envoy's limit. It errs on the side of false, and rejects
// Unicode classes such as \pL, whose size depends on the Unicode version that Envoy was built with.
func Fits(expr string) bool {
	n, ok := size(expr)
	return ok && n <= maxProgram
}

// size returns an upper bound of RE2's program size. It returns false if the expression is invalid or far too large.
func size(expr string) (int, bool) {
	if expr == "" || len(expr) > maxExpr {
		return 0, false
	}
	re, err := syntax.Parse(expr, syntax.Perl&^syntax.UnicodeGroups)
	if err != nil {
		return 0, false
	}
	prog, err := syntax.Compile(re.Simplify())
	if err != nil || len(prog.Inst) > 10*maxProgram {
		return 0, false
	}
	const fixed = 3 // the failure instruction, and the loop that starts an unanchored search
	var m margin
	m.walk(re, 1)
	merged := strings.Count(expr, "|") - m.branches // RE2 keeps repeated alternatives, as in a|a
	n := newFlattener(prog).size() + m.extra + 2*merged*m.copies
	if m.emptyLoops {
		n *= 2
	}
	return fixed + n, true
}

// flattener counts instructions as RE2 lays them out. RE2 has no branch instruction: it stores one list of alternatives
// for each root, which is an instruction that input can lead to. Reaching another root takes a jump.
type flattener struct {
	prog  *syntax.Prog
	roots []bool // by instruction
}

// newFlattener finds the roots: the start, each instruction that follows one which tests the input, and each that
// several branches lead to.
func newFlattener(prog *syntax.Prog) *flattener {
	f := &flattener{prog, make([]bool, len(prog.Inst))}
	f.roots[f.skip(uint32(prog.Start))] = true
	branches := make([]int, len(prog.Inst))
	for _, in := range prog.Inst {
		switch in.Op {
		case syntax.InstAlt:
			branches[f.skip(in.Out)]++
			branches[f.skip(in.Arg)]++
		case syntax.InstNop, syntax.InstMatch, syntax.InstFail:
		default:
			f.roots[f.skip(in.Out)] = true
		}
	}
	for pc, n := range branches {
		f.roots[pc] = f.roots[pc] || n > 1 // shared by several lists
	}
	return f
}

// skip returns the first instruction from pc on that does something.
func (f *flattener) skip(pc uint32) uint32 {
	for f.prog.Inst[pc].Op == syntax.InstNop {
		pc = f.prog.Inst[pc].Out
	}
	return pc
}

// size counts RE2's instructions. A branch costs one only if it jumps to a root, and a character class costs its byte
// ranges.
func (f *flattener) size() (n int) {
	for pc := range f.prog.Inst {
		switch in := &f.prog.Inst[pc]; in.Op {
		case syntax.InstNop, syntax.InstFail:
		case syntax.InstAlt:
			for _, to := range []uint32{in.Out, in.Arg} {
				if f.roots[f.skip(to)] {
					n++
				}
			}
		case syntax.InstRune, syntax.InstRune1, syntax.InstRuneAny, syntax.InstRuneAnyNotNL:
			n += classSize(ranges(in))
		default:
			n++
		}
	}
	return n
}

// ranges returns the characters that an instruction matches, as pairs of bounds.
func ranges(in *syntax.Inst) []rune {
	if len(in.Rune) != 1 {
		return in.Rune
	}
	r := in.Rune[0]
	out := []rune{r, r}
	if syntax.Flags(in.Arg)&syntax.FoldCase != 0 {
		for c := unicode.SimpleFold(r); c != r; c = unicode.SimpleFold(c) {
			out = append(out, c, c)
		}
	}
	return out
}

// classSize returns the number of byte ranges that RE2 needs to match a character class in UTF-8.
func classSize(class []rune) (n int) {
	has := func(r rune) bool {
		for pair := range slices.Chunk(class, 2) {
			if pair[0] <= r && r <= pair[1] {
				return true
			}
		}
		return false
	}
	folds := true // upper case letters then need no ranges of their own
	for r := 'A'; r <= 'Z' && folds; r++ {
		folds = has(r) == has(unicode.ToLower(r))
	}
	for pair := range slices.Chunk(class, 2) {
		if !folds || pair[0] < 'A' || pair[1] > 'Z' {
			n += rangeSize(pair[0], pair[1])
		}
	}
	return n
}

// rangeSize splits a range until each part is one sequence of byte ranges, and adds up their lengths.
func rangeSize(lo, hi rune) int {
	if lo == utf8.RuneSelf && hi == unicode.MaxRune {
		return 6 // RE2 has a short form for all characters beyond ASCII
	}
	length := 1
	for _, last := range []rune{0x7f, 0x7ff, 0xffff} { // of each encoded length
		if lo <= last && last < hi {
			return rangeSize(lo, last) + rangeSize(last+1, hi)
		}
		if lo > last {
			length++
		}
	}
	// tail masks the bits of the last i continuation bytes. If lo and hi differ above those, the range must cover these
	// bytes in full, or else it is split where it does.
	for i := 1; i < length; i++ {
		switch tail := rune(1)<<(6*i) - 1; {
		case lo&^tail == hi&^tail:
		case lo&tail != 0:
			return rangeSize(lo, lo|tail) + rangeSize(lo|tail+1, hi)
		case hi&tail != tail:
			return rangeSize(lo, hi&^tail-1) + rangeSize(hi&^tail, hi)
		}
	}
	return length
}
