package yamldoc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
)

// ListFile describes a kind of file that holds a list with more items than a manifest may have. The caller must limit
// the file's size and its Entries.
type ListFile struct {
	// Key is the top-level key of a document's list. A document may also be the bare list, or one item.
	Key string
	// Literal is a key below which YAML must not reinterpret values; see CheckLiteral.
	Literal string
	// MaxItems limits the documents of the file, and the items of a large one.
	MaxItems int
}

// Values returns each document of a file as JSON. A document with more than MaxObjectEntries is returned in pieces:
// first the document without its items, and then a list of one item for each item.
func (f ListFile) Values(data []byte) ([][]byte, error) {
	data, err := plain(data)
	if err != nil {
		return nil, err
	}
	documents := split(data, f.MaxItems)
	if len(documents) > f.MaxItems {
		return nil, tooMany(documents[f.MaxItems].line, f.MaxItems)
	}
	var all [][]byte
	var aliases expansion
	for _, document := range documents {
		parts, err := f.cut(document)
		if err != nil {
			return nil, err
		}
		for _, p := range parts {
			value, err := f.value(p, &aliases)
			if err != nil && len(parts) > 1 {
				return nil, explainAnchor(err)
			} else if err != nil {
				return nil, err
			}
			all = append(all, value)
		}
	}
	return all, nil
}

// cut returns the parts in which a document is parsed.
func (f ListFile) cut(document part) ([]part, error) {
	if Entries(document.text) <= MaxObjectEntries {
		return []part{document}, nil
	}
	l := cmp.Or(cutBlock(document, f.Key, f.MaxItems), cutBlock(document, "", f.MaxItems))
	switch {
	case l == nil:
		return nil, fmt.Errorf("%w; start each item on a line of its own with a dash",
			tooDense(document, MaxObjectEntries))
	case len(l.items) > f.MaxItems:
		return nil, tooMany(document.line, f.MaxItems)
	}
	return append([]part{{document.line, l.rest}}, l.items...), nil
}

// value converts one part to JSON, and applies CheckLiteral to it.
func (f ListFile) value(p part, aliases *expansion) ([]byte, error) {
	value, err := p.toJSON(aliases, MaxObjectEntries)
	if err != nil || !bytes.Contains(p.text, []byte(f.Literal)) { // spares most parts another parse
		return value, err
	}
	err = CheckLiteral(p.text, f.Literal)
	if e, ok := errors.AsType[*Error](err); ok {
		e.Line += p.line - 1
	}
	return value, err
}
