package istio

import (
	"encoding/json/v2"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
)

// This file has the helpers with which the parsers read an object's JSON. Each reports a field of the wrong type as an
// error with its path, and returns a usable value, so that parsing can go on.

// maxProblems limits the problems reported for one object.
const maxProblems = 100

// reader walks one object's fields and collects problems. It continues after an error, to report them all at once.
type reader struct {
	errors, warnings []policy.Problem
}

func (r *reader) fail(at, format string, args ...any) {
	if len(r.errors) < maxProblems {
		r.errors = append(r.errors, policy.Problem{Field: at, Message: fmt.Sprintf(format, args...)})
	}
}

func (r *reader) warn(at, format string, args ...any) {
	if len(r.warnings) < maxProblems {
		r.warnings = append(r.warnings, policy.Problem{Field: at, Message: fmt.Sprintf(format, args...)})
	}
}

// node is a JSON object within a policy, with its path, such as spec.rules[0].
type node struct {
	r      *reader
	at     string
	fields map[string]any
}

// tree parses JSON. A duplicate key is an error, because two parsers could pick different values.
func (r *reader) tree(data []byte) node {
	var v any
	if err := json.Unmarshal(data, &v); err != nil {
		r.fail("", "not a JSON object: %v", err)
		return node{r: r}
	}
	m, ok := v.(map[string]any)
	if !ok {
		r.fail("", "it is %s; it should be an object with apiVersion, kind, metadata and spec", kindOf(v))
	}
	return node{r: r, fields: m}
}

// place returns the path of one of the node's fields.
func (n node) place(field string) string {
	if n.at == "" {
		return field
	}
	return n.at + "." + field
}

func (n node) has(field string) bool {
	_, ok := n.fields[field]
	return ok
}

// empty reports whether a field is absent or an empty list.
func (n node) empty(field string) bool {
	v, ok := n.fields[field]
	l, isList := v.([]any)
	return !ok || (isList && len(l) == 0)
}

// known rejects all fields but these. A null field is treated as unset, as by the API server and Istio, with a warning;
// templates produce such fields.
func (n node) known(fields ...string) {
	for _, f := range slices.Sorted(maps.Keys(n.fields)) {
		if slices.Contains(fields, f) {
			if n.fields[f] == nil {
				n.r.warn(n.place(f), "is null, and is treated as unset")
				delete(n.fields, f)
			}
			continue
		}
		if meant := text.Nearest(fold(f), fields); meant != "" {
			n.r.fail(n.place(clip(f)), "is an unknown field; did you mean %s?", meant)
		} else {
			n.r.fail(n.place(clip(f)), "is an unknown field; known fields are %s", strings.Join(fields, ", "))
		}
	}
}

// fold removes the differences of case and underscores from a field name.
func fold(s string) string { return strings.ToLower(strings.ReplaceAll(s, "_", "")) }

// clip shortens user input that is quoted in a message.
func clip(s string) string { return text.Shorten(s, 100) }

// kindOf describes a JSON value's type for a message.
func kindOf(v any) string {
	switch v := v.(type) {
	case nil:
		return "null"
	case string:
		return "a string"
	case bool:
		return fmt.Sprint(v)
	case float64:
		return "a number"
	case []any:
		return "a list"
	}
	return "an object"
}

// object returns the object in a field, and whether there is one.
func (n node) object(field string) (node, bool) {
	v, ok := n.fields[field]
	if !ok {
		return node{r: n.r, at: n.place(field)}, false
	}
	return n.r.asObject(v, n.place(field))
}

func (r *reader) asObject(v any, at string) (node, bool) {
	m, ok := v.(map[string]any)
	if !ok {
		r.fail(at, "is %s; it should be an object, or omitted", kindOf(v))
	}
	return node{r, at, m}, ok
}

// text returns the string in a field, and whether there is one.
func (n node) text(field string) (string, bool) {
	v, ok := n.fields[field]
	if !ok {
		return "", false
	}
	return n.r.asText(v, n.place(field))
}

func (r *reader) asText(v any, at string) (string, bool) {
	s, ok := v.(string)
	if !ok {
		r.fail(at, "is %s; it should be a string: put it in quotes", kindOf(v))
	}
	return s, ok
}

// flag returns the boolean in a field, or false if it is absent.
func (n node) flag(field string) bool {
	v, ok := n.fields[field]
	if !ok {
		return false
	}
	b, ok := v.(bool)
	if !ok {
		n.r.fail(n.place(field), "is %s; it should be true or false", kindOf(v))
	}
	return b
}

// list returns the list in a field. More than most items are an error, and are cut off.
func (n node) list(field string, most int) []any {
	v, ok := n.fields[field]
	if !ok {
		return nil
	}
	l, ok := v.([]any)
	switch {
	case !ok:
		n.r.fail(n.place(field), "is %s; it should be a list, or omitted", kindOf(v))
	case len(l) > most:
		n.r.fail(n.place(field), "has %d entries; at most %d are allowed", len(l), most)
		return l[:most]
	}
	return l
}

// objects returns the objects of the list in a field.
func (n node) objects(field string, most int) []node {
	var all []node
	for i, v := range n.list(field, most) {
		if o, ok := n.r.asObject(v, n.item(field, i)); ok {
			all = append(all, o)
		}
	}
	return all
}

func (n node) item(field string, i int) string { return fmt.Sprintf("%s[%d]", n.place(field), i) }

// texts returns the valid strings of the list in a field; see eachText.
func (n node) texts(field string, most int) []string {
	var all []string
	for _, s := range n.eachText(field, most) {
		all = append(all, s)
	}
	return all
}

// eachText iterates over the strings of the list in a field, with their indexes for error messages. It reports and
// skips items that are empty, too long or not strings.
func (n node) eachText(field string, most int) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for i, v := range n.list(field, most) {
			at := n.item(field, i)
			switch s, ok := n.r.asText(v, at); {
			case ok && s == "":
				n.r.fail(at, "is empty; set a value or remove it")
			case ok && len(s) > maxText:
				n.r.fail(at, "has %d bytes; at most %d are allowed", len(s), maxText)
			case ok && !yield(i, s):
				return
			}
		}
	}
}

// labels returns the map of strings in a field, or nil if it is absent.
func (n node) labels(field string) map[string]string {
	o, ok := n.object(field)
	if !ok {
		return nil
	}
	all := make(map[string]string, len(o.fields))
	for _, k := range slices.Sorted(maps.Keys(o.fields)) {
		if s, ok := n.r.asText(o.fields[k], o.at+"["+clip(k)+"]"); ok {
			all[k] = s
		}
	}
	return all
}

// choice reads a string that must be one of the given values. The first is the default.
func (n node) choice(field string, of ...string) string {
	s, ok := n.text(field)
	if !ok {
		return of[0]
	}
	if !slices.Contains(of, s) {
		n.r.fail(n.place(field), "%q is not supported; it should be one of %s", clip(s), strings.Join(of, ", "))
	}
	return s
}
