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
)

// checkLists counts the list entries of a JSON object without decoding it. It ignores other data, and leaves syntax
// errors to the decoder.
func checkLists(data []byte) error {
	if !bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) {
		return nil
	}
	dec := newDecoder(bytes.NewBuffer(data))
	for total := 0; total <= maxFileEntries; {
		if dec.PeekKind() != ']' {
			parent, entries := dec.StackIndex(dec.StackDepth())
			if parent == '[' && entries == maxListEntries {
				return fmt.Errorf("a list has more than %d entries", maxListEntries)
			} else if parent == '[' {
				total++
			}
		}
		if _, err := dec.ReadToken(); err != nil {
			return nil
		}
	}
	return fmt.Errorf("its lists have more than %d entries in total", maxFileEntries)
}
