package text

import (
	"regexp"
	"sync"
)

// This file compiles regular expressions on first use.
//
// A counted repetition such as {1,253} or a Unicode class compiles to as much as 200 kB. In a package variable, every
// agent and server would hold that memory, several times over with the garbage collector's allowance.

// Pattern is a regular expression that is compiled on first use.
type Pattern func() *regexp.Regexp

// NewPattern returns a Pattern for a constant expression. If the expression is invalid, each use panics.
func NewPattern(expr string) Pattern {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}

// MatchString is like [regexp.Regexp.MatchString].
func (l Pattern) MatchString(s string) bool { return l().MatchString(s) }

// FindStringSubmatch is like [regexp.Regexp.FindStringSubmatch].
func (l Pattern) FindStringSubmatch(s string) []string { return l().FindStringSubmatch(s) }
