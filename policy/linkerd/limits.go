package linkerd

import (
	"fmt"
	"regexp/syntax"
	"slices"

	"github.com/chancery-project/chancery/policy"
)

// maxPairs limits the work of binding one namespace's authorizations to its Servers, because the updates of all other
// namespaces wait for that work.
const maxPairs = 1 << 20

// tooComplex returns why a namespace's objects are not compiled, or "". Only the authorizations that can apply to every
// Server count, because the others cost the same however many Servers there are.
func tooComplex(specs map[policy.Ref]any) string {
	servers := 0
	wide := 0
	for _, spec := range specs {
		switch spec := spec.(type) {
		case *Server:
			servers++
		case *ServerAuthorization:
			if spec.Servers != nil {
				wide += max(spec.terms, 1)
			}
		case *Authorization:
			if k := kindOf(spec.Target); k == kindNamespace || slices.Contains(extendedKinds, k) {
				wide++
			}
		}
	}
	if servers*wide <= maxPairs {
		return ""
	}
	return fmt.Sprintf("all ports are closed: the namespace has %d Servers, and %d policies or selector terms that may "+
		"apply to each; their product may be at most %d", servers, wide, maxPairs)
}

// maxRegexSize limits the compiled size of a regular expression. Repeats and Unicode classes let a few bytes take
// megabytes in each server and agent.
const maxRegexSize = 5000

// checkRegex validates a route's regular expression. It checks the size first, so that a huge one is never compiled.
func checkRegex(expr string) error {
	if re, err := syntax.Parse(expr, syntax.Perl); err == nil && regexSize(re) > maxRegexSize {
		return fmt.Errorf("the regular expression needs more than %d instructions; use fewer or smaller repeats",
			maxRegexSize)
	}
	return policy.CheckRegex(expr)
}

// regexSize estimates the number of instructions. The parser limits nested repeats to 1,000 copies in total.
func regexSize(re *syntax.Regexp) int {
	n := 1
	switch re.Op {
	case syntax.OpLiteral:
		n = len(re.Rune)
	case syntax.OpCharClass:
		n += len(re.Rune) / 32
	}
	for _, sub := range re.Sub {
		n += regexSize(sub)
	}
	if re.Op == syntax.OpRepeat {
		n *= max(re.Min, re.Max, 1)
	}
	return n
}
