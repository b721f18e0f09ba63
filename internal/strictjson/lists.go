package strictjson

import (
	"bytes"
	"fmt"
)

// Limits on the lists of a file. An entry of three bytes can decode to a struct of hundreds, so a size limit alone does
// not bound memory.
const (
	maxListEntries = 100_000
	maxFileEntries = 500_000
	maxDepth       = 10_000 // as in the decoder
)

// checkLists counts the list entries of a JSON object without decoding it. It ignores other data, and leaves syntax
// errors to the decoder.
func checkLists(data []byte) error {
	if !bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) {
		return nil
	}
	const object = -1
	var open []int // for each enclosing value, its entries so far, or object
	total := 0
	quoted := false
	for i := 0; i < len(data) && len(open) <= maxDepth; i++ {
		top := len(open) - 1
		switch c := data[i]; {
		case c == '"':
			quoted = !quoted
		case quoted:
			if c == '\\' {
				i++
			}
		case c == '{':
			open = append(open, object)
		case c == '[':
			open = append(open, 1)
			total++
		case top < 0:
		case c == '}', c == ']':
			open = open[:top]
		case c == ',' && open[top] != object:
			open[top]++
			total++
			if open[top] > maxListEntries {
				return fmt.Errorf("a list has more than %d entries", maxListEntries)
			}
		}
		if total > maxFileEntries {
			return fmt.Errorf("its lists have more than %d entries in total", maxFileEntries)
		}
	}
	return nil
}
