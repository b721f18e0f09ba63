package policy

import (
	"fmt"
	"slices"
	"strings"
)

// maxString bounds one value.
const maxString = 64 << 10

// Check validates a rule from an untrusted source. Matching relies on it.
func (r Rule) Check() error {
	for j, c := range r.From {
		if err := c.check(); err != nil {
			return fmt.Errorf("from[%d]: %w", j, err)
		}
	}
	for j, c := range r.To {
		if err := c.check(); err != nil {
			return fmt.Errorf("to[%d]: %w", j, err)
		}
	}
	if err := r.When.check(); err != nil {
		return fmt.Errorf("when: %w", err)
	}
	return nil
}

func (c Clause) check() error {
	for i := range c {
		if err := c[i].check(); err != nil {
			return fmt.Errorf("match %d: %w", i, err)
		}
	}
	return nil
}

var stringTypes = []string{Exact, Prefix, Suffix, Present}

// valueTypes has the types of values that each field accepts.
var valueTypes = map[Field][]string{
	FieldPrincipal: stringTypes, FieldNamespace: stringTypes, FieldTrustDomain: stringTypes, FieldSNI: stringTypes,
	FieldMetadata: stringTypes, FieldHost: stringTypes, FieldMethod: stringTypes, FieldHeader: stringTypes,
	FieldRequestPrincipal: stringTypes, FieldAudience: stringTypes, FieldPresenter: stringTypes,
	FieldClaim: stringTypes, FieldPath: {Exact, Prefix, Suffix, Present, Template}, FieldServiceAccount: {Exact},
	FieldSourceIP: {Network}, FieldRemoteIP: {Network}, FieldDestinationIP: {Network}, FieldPort: {Port},
}

// fieldKeys has the length of Match.Key, where that is fixed.
var fieldKeys = map[Field]int{FieldMetadata: 2, FieldHeader: 1}

func (m *Match) check() error {
	kinds := valueTypes[m.Field]
	if kinds == nil {
		return fmt.Errorf("field is %.80q, which this version does not support", string(m.Field))
	}
	if n, ok := fieldKeys[m.Field]; (ok && len(m.Key) != n) || (m.Field == FieldClaim && len(m.Key) == 0) {
		return fmt.Errorf("field %s has a key of %d names; it should have %d", m.Field, len(m.Key), max(n, 1))
	}
	if len(m.Values) == 0 && len(m.Not) == 0 {
		return fmt.Errorf("field %s has no values; it should have \"values\" or \"not\"", m.Field)
	}
	for _, values := range [][]Value{m.Values, m.Not} {
		for i := range values {
			if err := values[i].check(m.Field, kinds); err != nil {
				return err
			}
		}
	}
	return nil
}

func (v *Value) check(f Field, kinds []string) error {
	switch {
	case !slices.Contains(kinds, v.Type):
		return fmt.Errorf("field %s has a value of type %.80q; it should be one of %v", f, v.Type, kinds)
	case len(v.Text) > maxString:
		return fmt.Errorf("field %s has a value of %d bytes; at most %d are allowed", f, len(v.Text), maxString)
	case f == FieldServiceAccount && (strings.Count(v.Text, "/") != 1 || v.Text[0] == '/' || strings.HasSuffix(v.Text, "/")):
		return fmt.Errorf("field %s has the value %.80q; it should be NAMESPACE/NAME", f, v.Text)
	case v.Type == Network && !v.Net.IsValid():
		return fmt.Errorf("field %s has a network without an address", f)
	}
	return nil
}
