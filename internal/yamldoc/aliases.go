package yamldoc

import (
	"bytes"
	"encoding/json/jsontext"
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

// Expansion returns the bytes that aliases add to a file. It counts only up to the first error, which Read reports.
func Expansion(data []byte) int {
	var e *expansion
	if mayHaveAliases(data) {
		_ = eachPart(data, func(p part, aliases *expansion) error {
			e = aliases
			if l := cut(p); l != nil {
				return l.measure(p, e)
			}
			return e.add(p, MaxObjectEntries)
		})
	}
	if e == nil {
		return 0
	}
	return min(e.added.bytes, MaxExpansion)
}

// mayHaveAliases is a quick test that spares most texts a further parse. An alias needs both "&" and "*", and JSON has
// none.
func mayHaveAliases(text []byte) bool {
	return bytes.IndexByte(text, '&') >= 0 && bytes.IndexByte(text, '*') >= 0 && !jsontext.Value(text).IsValid()
}

// extent is the size of YAML nodes with their aliases expanded.
type extent struct{ bytes, nodes int }

func (x extent) plus(y extent) extent { return extent{x.bytes + y.bytes, x.nodes + y.nodes} }

// entries converts nodes to entries, as Entries counts them: a key and its value are one entry.
func (x extent) entries() int { return x.nodes / 2 }

// expansion measures the aliases of one file without expanding them.
type expansion struct {
	added extent                // what the aliases so far add to the file
	sizes map[*yaml.Node]extent // the size of each anchored node that has been measured to its end
}

// add measures the aliases of one part of the file. It fails if the part has more than limit entries, including those
// that its aliases add. The error is an *Error.
func (e *expansion) add(p part, limit int) error {
	entries := Entries(p.text)
	if entries <= limit && mayHaveAliases(p.text) {
		before := e.added.entries()
		if err := e.parse(p.text); err != nil {
			return yamlError(p, err)
		}
		entries += e.added.entries() - before
	}
	if entries > limit {
		return tooDense(p, limit)
	}
	return nil
}

// parse measures the aliases in a text.
func (e *expansion) parse(text []byte) error {
	e.sizes = map[*yaml.Node]extent{}
	defer func() { e.sizes = nil }() // its keys would keep the parsed tree in memory
	for dec := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var root yaml.Node
		err := dec.Decode(&root)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			_, err = e.size(&root)
		}
		if err != nil {
			return err
		}
	}
}

// size returns the size of a node with its aliases expanded, and adds what they contribute to e.added.
func (e *expansion) size(n *yaml.Node) (extent, error) {
	if n.Kind == yaml.AliasNode {
		size, complete := e.sizes[n.Alias]
		if !complete {
			return size, fmt.Errorf("line %d: alias *%.80s is inside its own anchor", n.Line, n.Value)
		}
		e.added = e.added.plus(size)
		if e.added.bytes > MaxExpansion {
			return size, fmt.Errorf("line %d: aliases such as *%.80s expand the file by more than %d MiB; use fewer",
				n.Line, n.Value, MaxExpansion>>20)
		}
		return size, nil
	}
	total := extent{nodeSize + len(n.Value), 1}
	for _, child := range n.Content {
		size, err := e.size(child)
		if err != nil {
			return size, err
		}
		total = total.plus(size)
	}
	if n.Anchor != "" {
		e.sizes[n] = total
	}
	return total, nil
}
