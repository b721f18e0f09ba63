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
			if some := examples(sub); len(some) > 0 {
				out = append(out, some[0])
				rest = append(rest, some[1:]...)
			}
		}
		out = append(out, rest...)
	case syntax.OpStar, syntax.OpPlus, syntax.OpQuest, syntax.OpRepeat:
		out = repeatExamples(re)
	case syntax.OpConcat:
		out = []string{""}
		for _, sub := range re.Sub {
			some := examples(sub)
			if len(some) == 0 {
				return nil
			}
			first := out[0]
			for i := range out {
				out[i] += some[0]
			}
			for _, s := range some[1:min(len(some), maxExamples-len(out)+1)] {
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
