package yamldoc

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	yaml "go.yaml.in/yaml/v3"
)

// MaxExpansion limits the bytes that aliases add to one file. The parser limits only the number of aliases, so a long
// text that is repeated would exhaust memory.
const MaxExpansion = 4 << 20

// nodeSize is charged for each value besides its text, so that empty values count too.
const nodeSize = 8

// Expansion returns the bytes that aliases add to a file, up to the first error, which Read reports.
func Expansion(data []byte) int {
	var e expansion
	if mayHaveAliases(data) {
		for _, p := range split(data) {
			if e.add(p) != nil {
				break
			}
		}
	}
	return min(e.added, MaxExpansion)
}

func mayHaveAliases(text []byte) bool {
	return bytes.IndexByte(text, '&') >= 0 && bytes.IndexByte(text, '*') >= 0
}

// expansion measures the aliases of one file without expanding them.
type expansion struct {
	added int
	sizes map[*yaml.Node]int // of the anchors that are complete
}

// add measures one part of the file. The error is an *Error.
func (e *expansion) add(p part) error {
	if !mayHaveAliases(p.text) {
		return nil
	}
	e.sizes = map[*yaml.Node]int{}
	for dec := yaml.NewDecoder(bytes.NewReader(p.text)); ; {
		var root yaml.Node
		err := dec.Decode(&root)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			_, err = e.size(&root)
		}
		if err != nil {
			return yamlError(p, err)
		}
	}
}

// size returns the size of a node with its aliases expanded.
func (e *expansion) size(n *yaml.Node) (int, error) {
	if n.Kind == yaml.AliasNode {
		size, complete := e.sizes[n.Alias]
		if !complete {
			return 0, fmt.Errorf("line %d: alias *%.80s is inside its own anchor", n.Line, n.Value)
		}
		if e.added += size; e.added > MaxExpansion {
			return 0, fmt.Errorf("line %d: aliases such as *%.80s expand the file by more than %d MiB; use fewer",
				n.Line, n.Value, MaxExpansion>>20)
		}
		return size, nil
	}
	total := nodeSize + len(n.Value)
	for _, child := range n.Content {
		size, err := e.size(child)
		if err != nil {
			return 0, err
		}
		total += size
	}
	if n.Anchor != "" {
		e.sizes[n] = total
	}
	return total, nil
}
