package yamldoc

import (
	"fmt"
)

// Limits on entries, as Entries counts them. The parser builds a tree that takes several hundred bytes for an entry of
// two, so MaxFile alone does not bound memory.
const (
	// MaxObjectEntries limits one document, or one item of a List.
	MaxObjectEntries = 150_000
	// MaxFileEntries limits a file.
	MaxFileEntries = 1_000_000
	// MaxConfigEntries limits a file that One reads.
	MaxConfigEntries = 50_000
)

// Entries estimates the keys and list items of YAML or JSON without parsing it. The text has at most three nodes for
// each, and one more. It counts the indicators that can start a node, also inside quotes and comments, so that no
// disagreement with the parser about where those end can hide a node.
func Entries(text []byte) (n int) {
	for i, c := range text {
		switch c {
		case ',', '[', '{', '?', '&', '*':
			n++
		case '-', ':':
			switch {
			case i+1 == len(text) || text[i+1] <= ' ' || text[i+1] > '~':
				n++
			case c == ':' && (i == 0 || !inWord(text[i-1])): // as in {"a":1}, but not in an address
				n++
			}
		}
	}
	return n
}

func inWord(c byte) bool {
	return c == ':' || ('0' <= c && c <= '9') || ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z')
}

// checkFile refuses a file that is too large or too dense.
func checkFile(data []byte) error {
	if len(data) > MaxFile {
		return fmt.Errorf("file is larger than %d bytes; split it", MaxFile)
	}
	if Entries(data) > MaxFileEntries {
		return fmt.Errorf("file has more than %d keys and list items; split it", MaxFileEntries)
	}
	return nil
}

// CheckConfig returns an error if a file that another library parses exceeds the limits of One.
func CheckConfig(data []byte) error {
	return new(expansion).add(part{1, plain(data)}, MaxConfigEntries)
}

func tooDense(p part, limit int) error {
	return &Error{p.line, fmt.Errorf("the document that starts here has more than %d keys and list items", limit)}
}
