package yamldoc

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// This file reads a List that is too large to parse at once. It cuts the text into its items without parsing it, and
// then parses one item at a time.

// largeList is a List, such as the output of `kubectl get`, that has too many entries to be parsed at once.
type largeList struct {
	rest  []byte // the document without its items
	items []part
	// dashed is set if each item's text starts with its dash, so that it parses as a list of one element.
	dashed bool
}

// readLarge returns the objects of a document with more than MaxObjectEntries, which must be a List. It parses one item
// at a time, so an item cannot use another's anchors.
func readLarge(p part, aliases *expansion) ([]Document, error) {
	l := cut(p)
	if l == nil {
		return nil, tooDense(p, MaxObjectEntries)
	}
	text, err := part{p.line, l.rest}.toJSON(aliases, MaxObjectEntries)
	if err != nil {
		return nil, err
	}
	var h head
	if json.Unmarshal(text, &h) != nil || !strings.HasSuffix(h.Kind, "List") {
		return nil, tooDense(p, MaxObjectEntries)
	}
	if len(l.items) > MaxDocuments {
		return nil, tooMany(p.line, MaxDocuments)
	}
	for _, item := range l.items {
		text, err := item.toJSON(aliases, MaxObjectEntries)
		if err != nil {
			return nil, explainAnchor(err)
		}
		values := []jsontext.Value{text}
		if l.dashed {
			if values = nil; json.Unmarshal(text, &values) != nil {
				return nil, &Error{item.line, errors.New("expected a list item")}
			}
		}
		h.Items = append(h.Items, values...)
	}
	all, err := h.expand(p.line, -1, nil, 0)
	if err != nil {
		return nil, &Error{p.line, err}
	}
	return all, nil
}

// explainAnchor adds to the error of an item of a large list why it lacks an anchor.
func explainAnchor(err error) error {
	if e, ok := errors.AsType[*Error](err); ok && strings.Contains(e.Error(), "unknown anchor") {
		e.Err = fmt.Errorf("%w; the items of a document with more than %d keys and list items cannot share anchors",
			e.Err, MaxObjectEntries)
	}
	return err
}

// cut separates the items of a document with more than MaxObjectEntries. It returns nil for a smaller document, and if
// it finds no items.
func cut(p part) *largeList {
	if Entries(p.text) <= MaxObjectEntries {
		return nil
	}
	if l := cutJSON(p); l != nil {
		return l
	}
	return cutBlock(p, "items", MaxDocuments)
}

// measure adds the aliases of the list, which was cut from p, to e.
func (l *largeList) measure(p part, e *expansion) error {
	for _, one := range append([]part{{p.line, l.rest}}, l.items...) {
		if err := e.add(one, MaxObjectEntries); err != nil {
			return err
		}
	}
	return nil
}

// cutJSON separates the items of a JSON object, up to one more than MaxDocuments. It returns nil if there are none.
func cutJSON(p part) *largeList {
	dec := jsontext.NewDecoder(bytes.NewBuffer(p.text), jsontext.AllowDuplicateNames(true))
	if t, err := dec.ReadToken(); err != nil || t.Kind() != '{' {
		return nil
	}
	for {
		name, err := dec.ReadToken()
		if err != nil || name.Kind() != '"' {
			return nil
		}
		if name.String() == "items" {
			break
		}
		if dec.SkipValue() != nil {
			return nil
		}
	}
	if t, err := dec.ReadToken(); err != nil || t.Kind() != '[' {
		return nil
	}
	l := new(largeList)
	start := int(dec.InputOffset())
	for line, counted := p.line, 0; dec.PeekKind() != ']'; { // counted is the offset up to which line is current
		item, err := dec.ReadValue()
		if err != nil {
			return nil
		}
		end := int(dec.InputOffset())
		line += bytes.Count(p.text[counted:end-len(item)], newline)
		counted = end - len(item)
		if len(l.items) <= MaxDocuments {
			l.items = append(l.items, part{line, p.text[counted:end]})
		}
	}
	if len(l.items) == 0 {
		return nil
	}
	l.rest = fmt.Appendf(nil, "%s%s", p.text[:start], p.text[dec.InputOffset():])
	return l
}

// lineEnd matches what may follow a key whose value starts on the next line: only spaces and a comment.
var lineEnd = regexp.MustCompile(`^[ \t]*( #.*)?\n`)

// cutBlock separates the items of a block sequence, up to one more than limit. The sequence is the value of a top-level
// key, or the whole document if key is empty. It cuts by indentation. A cut inside a quoted string or a flow collection
// leaves a piece that does not parse, so it cannot change the meaning.
func cutBlock(p part, key string, limit int) *largeList {
	l := &largeList{dashed: true}
	first := -1 // the offset of the sequence; -1 until the key is found
	if key == "" {
		first = 0
	}
	start := 0      // the offset of the current item
	end := 0        // the offset of the current line
	n := p.line - 1 // the number of the current line
	indent := -1    // of the items' dashes; -1 before the first
	for line := range bytes.Lines(p.text) {
		n++
		text := bytes.TrimLeft(line, " ")
		depth := len(line) - len(text)
		word := bytes.TrimSpace(text)
		dash := bytes.HasPrefix(word, []byte("- ")) || string(word) == "-"
		switch {
		case first < 0:
			if rest, ok := bytes.CutPrefix(line, []byte(key+":")); ok && lineEnd.Match(rest) {
				first = end + len(line)
			}
		case len(word) == 0 || word[0] == '#' || (indent >= 0 && depth > indent): // blank, or inside an item
		case dash && (indent < 0 || depth == indent): // the next item
			indent = depth
			start = end
			if len(l.items) <= limit {
				l.items = append(l.items, part{line: n})
			}
		case indent < 0 || depth > 0: // not a block sequence
			return nil
		default: // the next top-level key
			return l.withRest(p, first, end)
		}
		if end += len(line); indent >= 0 {
			l.items[len(l.items)-1].text = p.text[start:end]
		}
	}
	if indent < 0 {
		return nil
	}
	return l.withRest(p, first, end)
}

// withRest sets l.rest to the document without its items, which span the offsets from and to. It keeps their newlines,
// so that errors have the right line. It returns nil unless the text before the items parses by itself, because the key
// could otherwise be part of a string.
func (l *largeList) withRest(p part, from, to int) *largeList {
	if _, err := (part{p.line, p.text[:from]}).toJSON(new(expansion), MaxObjectEntries); err != nil {
		return nil
	}
	l.rest = fmt.Appendf(nil, "%s%s%s", p.text[:from], bytes.Repeat(newline, bytes.Count(p.text[from:to], newline)),
		p.text[to:])
	return l
}
