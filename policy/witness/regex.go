package witness

import (
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// maxExamples limits the examples of one regular expression.
const maxExamples = 32

// Examples returns strings that a regular expression matches as a whole. They vary its alternatives, repetitions and
// character classes, one at a time.
func Examples(expr string) []string {
	re, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return nil
	}
	whole, err := regexp.Compile("^(?:" + expr + ")$")
	if err != nil {
		return nil
	}
	var out []string
	for _, s := range examples(re) {
		if whole.MatchString(s) && !slices.Contains(out, s) { // an anchor or word boundary may rule it out
			out = append(out, s)
		}
	}
	return out
}

// examples returns candidates for a subexpression, the most typical first. It ignores anchors, so Examples checks each
// result.
func examples(re *syntax.Regexp) (out []string) {
	switch re.Op {
	case syntax.OpLiteral:
		out = []string{string(re.Rune)}
		if re.Flags&syntax.FoldCase != 0 {
			out = []string{strings.ToLower(out[0]), strings.ToUpper(out[0])}
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		out = []string{"x", "0", "/", "-"}
	case syntax.OpCharClass:
		out = classExamples(re.Rune)
	case syntax.OpCapture, syntax.OpAlternate:
		var rest []string
		for _, sub := range re.Sub {
			if parts := examples(sub); len(parts) > 0 {
				out = append(out, parts[0])
				rest = append(rest, parts[1:]...)
			}
		}
		out = append(out, rest...)
	case syntax.OpStar, syntax.OpPlus, syntax.OpQuest, syntax.OpRepeat:
		out = repeatExamples(re)
	case syntax.OpConcat:
		out = []string{""}
		for _, sub := range re.Sub {
			parts := examples(sub)
			if len(parts) == 0 {
				return nil
			}
			// Extend every string with this part's first example. Each further example gives one new string, based on
			// the first string only, so that the number does not multiply.
			first := out[0]
			for i := range out {
				out[i] += parts[0]
			}
			for _, s := range parts[1:min(len(parts), maxExamples-len(out)+1)] {
				out = append(out, first+s)
			}
		}
	case syntax.OpNoMatch:
	default:
		out = []string{""}
	}
	return out[:min(len(out), maxExamples)]
}

// classExamples returns members of a character class, preferring those that any part of a request may contain.
func classExamples(ranges []rune) (out []string) {
	add := func(r rune) {
		for i := 0; i < len(ranges); i += 2 {
			if ranges[i] <= r && r <= ranges[i+1] && !slices.Contains(out, string(r)) {
				out = append(out, string(r))
			}
		}
	}
	for _, r := range "x0X-/" {
		add(r)
	}
	for _, r := range ranges {
		if r > ' ' && r < 0x7f && !strings.ContainsRune(`?#%\`, r) {
			add(r)
		}
	}
	if out == nil && len(ranges) > 0 {
		add(ranges[0])
	}
	return out
}

// repeatExamples repeats a subexpression's first example once (or its minimum number of times), the fewest times and
// the most times, and adds its other examples. An unbounded repetition stops three above its minimum.
func repeatExamples(re *syntax.Regexp) (out []string) {
	least := re.Min
	most := re.Max
	switch re.Op {
	case syntax.OpStar:
		least = 0
		most = -1
	case syntax.OpPlus:
		least = 1
		most = -1
	case syntax.OpQuest:
		least = 0
		most = 1
	}
	if most < 0 {
		most = least + 3
	}
	some := examples(re.Sub[0])
	if len(some) == 0 || most == 0 {
		return []string{""}
	}
	out = []string{strings.Repeat(some[0], max(least, 1)), strings.Repeat(some[0], least)}
	if len(some[0])*most <= 4096 { // nested repetitions multiply
		out = append(out, strings.Repeat(some[0], most))
	}
	for _, s := range some[1:] {
		out = append(out, strings.Repeat(s, max(least, 1)))
	}
	return out
}
