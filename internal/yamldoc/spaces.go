package yamldoc

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	goyaml "go.yaml.in/yaml/v2"
)

// This file explains the syntax errors that come from white space which only looks like spaces.

const (
	noBreakSpace    = "\u00a0"
	hasNoBreakSpace = "found a no-break space (U+00A0), as web pages have them; replace each with a space"
	hasTab          = "a tab indents this line, and YAML allows only spaces there"
)

var (
	// structuralSpace matches a no-break space where YAML needs a space: in the indentation, or after an indicator.
	structuralSpace = regexp.MustCompile(`(?m)(^[ -]*|[:,] *)\x{a0}`)
	// indentedKey matches a key in JSON that starts with no-break spaces. Its group is the rest of the key.
	indentedKey = regexp.MustCompile(`[{,]"\x{a0}[\x{a0} ]*([^"\\]*)":`)
	// tabIndent matches an indentation that has a tab.
	tabIndent = regexp.MustCompile(`(?m)^[ -]*\t[ \t]*`)
)

// CheckIndentation returns an error if no-break spaces indent a key. That is valid YAML, in which they are part of the
// key, but never what the author has meant.
func (d Document) CheckIndentation() error {
	if !bytes.Contains(d.JSON, []byte(`"`+noBreakSpace)) {
		return nil
	}
	if m := indentedKey.FindSubmatch(d.JSON); m != nil {
		return fmt.Errorf("before the key %.80s: %s", m[1], hasNoBreakSpace)
	}
	return nil
}

// wrongSpace returns the cause of a parser's error and the index of its line, or "" if the cause is not white space.
// reported is the index of the line that the parser names. Both characters are valid in strings and comments, so a line
// is blamed only if spaces change the parser's result.
func wrongSpace(text []byte, reported int, message string) (index int, cause string) {
	indexOf := func(offset int) int { return bytes.Count(text[:offset], newline) }
	syntax := func(text []byte) error { return goyaml.Unmarshal(text, new(discard)) } // expands no alias
	spaced := func(text []byte, wrong string) []byte { return bytes.ReplaceAll(text, []byte(wrong), []byte(" ")) }
	failure := syntax(text)
	if at := structuralSpace.FindIndex(text); at != nil {
		inKey := strings.Contains(message, `key "\u00a0`) // such an indentation can make a key occur twice
		if inKey || (failure != nil && syntax(spaced(text, noBreakSpace)) == nil) {
			return indexOf(at[0]), hasNoBreakSpace
		}
	}
	// The parser stops at a tab, and names its line or the one before.
	start := 0
	for range reported {
		start += bytes.IndexByte(text[start:], '\n') + 1
	}
	at := tabIndent.FindIndex(text[start:])
	if failure == nil || at == nil || indexOf(start+at[0]) > reported+1 {
		return 0, ""
	}
	from := start + at[0]
	to := start + at[1]
	after := syntax(slices.Concat(text[:from], spaced(text[from:to], "\t"), text[to:]))
	if after != nil && after.Error() == failure.Error() {
		return 0, ""
	}
	return indexOf(from), hasTab
}
