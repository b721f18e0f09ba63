package yamldoc

import (
	"fmt"
)

// Limits on entries, as Entries counts them. An entry can be two bytes of text, but takes several hundred bytes in the
// parser's tree, so MaxFile alone does not bound memory.
const (
	// MaxObjectEntries limits one document, or one item of a List.
	MaxObjectEntries = 150_000
	// MaxFileEntries limits a file.
	MaxFileEntries = 1_000_000
	// MaxConfigEntries limits a file that One reads.
	MaxConfigEntries = 50_000
)

// Entries estimates the number of keys and list items in YAML or JSON without parsing it. The parsed text has at most
// three nodes for each entry, plus one. Entries counts the characters that can start a node, even inside quotes and
// comments. No disagreement with the parser about where those end can therefore hide a node.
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

// inWord reports whether a colon after c is inside a plain word, such as host:80 or an IPv6 address.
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
	data, err := plain(data)
	if err != nil {
		return err
	}
	return new(expansion).add(part{1, data}, MaxConfigEntries)
}

func tooDense(p part, limit int) error {
	return &Error{p.line, fmt.Errorf("the document that starts here has more than %d keys and list items", limit)}
}
