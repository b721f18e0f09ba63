package statusrecord

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"strings"
)

// A record's evidence ends with named fields, in the order of their names. Each is optional, and a reader keeps those
// that it does not know. So a field can be added without a new version or document format.
const (
	maxFields = 256
	// programPrefix starts the name of one of Evidence.Verifiers. Its value is the count and the names, in lines.
	programPrefix = "program "
	maxValue      = 4 * MaxWhy
)

// field is a name and a value that is not empty.
type field struct{ name, value string }

func byName(a, b field) int { return cmp.Compare(a.name, b.name) }

// textField is a field of Evidence that is stored as text of at most MaxWhy bytes.
type textField struct {
	name  string
	value *string
}

// textFields returns the text fields with their stored names.
func (e *Evidence) textFields() []textField {
	return []textField{
		{"files", &e.Files},
		{"clients", &e.Clients},
		{"facts", &e.facts},
		{"unread", &e.unread},
		{"config", &e.config},
		{"addresses", &e.addresses},
		{"stopped", &e.stopped},
		{"stale", &e.Stale},
		{"unverified", &e.Unverified},
		{"next bundle key", &e.NextBundleKey},
		{"failure", &e.Failure},
		{"sibling CRLs", &e.SiblingCRLs},
	}
}

// fields returns the named fields, in order.
func (e *Evidence) fields() []field {
	all := slices.Clone(e.unknown)
	for _, f := range e.textFields() {
		if *f.value != "" {
			all = append(all, field{f.name, *f.value})
		}
	}
	for _, c := range e.Verifiers {
		all = append(all, c.field())
	}
	slices.SortFunc(all, byName)
	return all
}

// field returns the stored form: the count, and then as many names as fit, one on each line.
func (c VerifierCount) field() field {
	value := strconv.FormatUint(c.Count, 10)
	for _, name := range c.Names {
		if len(value)+1+len(name) <= maxValue {
			value += "\n" + name
		}
	}
	return field{programPrefix + c.Verifier, value}
}

// appendText appends each text with its length before it.
func appendText(b []byte, texts ...string) []byte {
	for _, s := range texts {
		b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
	}
	return b
}

// appendFields writes the count, and each name and value. It reads the result back, so that it never writes what a
// reader would reject.
func (e *Evidence) appendFields(b []byte) ([]byte, error) {
	all := e.fields()
	start := len(b)
	b = binary.AppendUvarint(b, uint64(len(all)))
	for _, f := range all {
		b = appendText(b, f.name, f.value)
	}
	r := &reader{rest: b[start:]}
	if r.fields(new(Evidence)); r.bad {
		return nil, errInvalidField
	}
	return b, nil
}

// fields reads what appendFields wrote.
func (r *reader) fields(e *Evidence) {
	var all []field
	for n := r.number(maxFields); n > 0 && !r.bad; n-- {
		all = append(all, field{r.text(MaxName), r.text(maxValue)})
	}
	r.bad = r.bad || !e.setFields(all)
}

// setFields stores decoded fields in the evidence. It reports whether they are valid: sorted by name, not empty, and
// within their limits.
func (e *Evidence) setFields(all []field) bool {
	known := e.textFields()
	last := ""
	for _, f := range all {
		valid := f.name > last && f.value != ""
		last = f.name
		if i := slices.IndexFunc(known, func(k textField) bool { return k.name == f.name }); i >= 0 {
			valid = valid && len(f.value) <= MaxWhy
			*known[i].value = f.value
		} else if program, is := strings.CutPrefix(f.name, programPrefix); is {
			c := verifierCountOf(program, f.value)
			valid = valid && c.field() == f && len(e.Verifiers) < MaxVerifiers
			e.Verifiers = append(e.Verifiers, c)
		} else {
			e.unknown = append(e.unknown, f)
		}
		if !valid {
			return false
		}
	}
	return true
}

func verifierCountOf(program, value string) VerifierCount {
	lines := strings.Split(value, "\n")
	c := VerifierCount{Verifier: program, Names: append([]string(nil), lines[1:]...)}
	c.Count, _ = strconv.ParseUint(lines[0], 10, 64) // the caller's comparison detects an error
	return c
}

var errInvalidField = errors.New("a field of the status record is repeated, too long or not UTF-8")
