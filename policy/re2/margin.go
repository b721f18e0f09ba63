package re2

import (
	"regexp/syntax"
	"slices"
)

// margin collects the places where RE2 rewrites an expression differently from Go, and may get a larger program.
type margin struct {
	extra      int  // instructions
	copies     int  // the most copies that counted repetitions make of one subexpression
	branches   int  // the | operators that Go's parser kept
	emptyLoops bool // the body of a loop may be empty or only loops, so RE2 may duplicate lists
}

// walk visits a subexpression of which the program has the given number of copies.
func (m *margin) walk(re *syntax.Regexp, copies int) {
	switch {
	case re.Op == syntax.OpAlternate:
		m.branches += len(re.Sub) - 1
	case re.Op == syntax.OpConcat:
		for i, sub := range re.Sub[1:] {
			if before := re.Sub[i]; repeats(before) && sameStart(before.Sub[0], sub) {
				m.extra += 2 * copies // RE2 merges a*a into a+
			}
		}
	case repeats(re):
		copies *= max(1, re.Min, re.Max)
		if sub := re.Sub[0]; repeats(sub) || sub.Op == syntax.OpEmptyMatch {
			m.extra += 3 * copies // Go merges (?:a+)+ into a+
		}
		loops := re.Op == syntax.OpStar || re.Op == syntax.OpPlus || re.Max < 0
		m.emptyLoops = m.emptyLoops || (loops && onlyLoops(re.Sub[0]))
	}
	m.copies = max(m.copies, copies)
	for _, sub := range re.Sub {
		m.walk(sub, copies)
	}
}

// repeats reports whether re is one of x*, x+, x? and x{n,m}.
func repeats(re *syntax.Regexp) bool {
	return re.Op == syntax.OpStar || re.Op == syntax.OpPlus || re.Op == syntax.OpQuest || re.Op == syntax.OpRepeat
}

// sameStart reports whether next starts with the character or class char.
func sameStart(char, next *syntax.Regexp) bool {
	if repeats(next) {
		next = next.Sub[0]
	}
	if char.Op == syntax.OpLiteral && next.Op == syntax.OpLiteral {
		return char.Rune[0] == next.Rune[0]
	}
	return char.Equal(next)
}

// onlyLoops reports whether re can match without consuming a character outside a loop.
func onlyLoops(re *syntax.Regexp) bool {
	switch re.Op {
	case syntax.OpLiteral, syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return false
	case syntax.OpAlternate:
		return slices.ContainsFunc(re.Sub, onlyLoops)
	case syntax.OpStar, syntax.OpPlus, syntax.OpQuest:
		return true
	}
	return (re.Op == syntax.OpRepeat && (re.Min == 0 || re.Max < 0)) ||
		!slices.ContainsFunc(re.Sub, func(sub *syntax.Regexp) bool { return !onlyLoops(sub) })
}
