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

// Value types that fields accept.
var (
	texts4    = []string{Exact, Prefix, Suffix, Present}
	pathKinds = []string{Exact, Prefix, Suffix, Present, Template}
	accounts  = []string{Exact}
	subnets   = []string{Network}
	numbers   = []string{Port}
	fieldKeys = map[Field]int{FieldMetadata: 2, FieldHeader: 1}
)

func (f Field) kinds() []string {
	switch f {
	case FieldPrincipal, FieldNamespace, FieldTrustDomain, FieldSNI, FieldMetadata, FieldHost, FieldMethod, FieldHeader, FieldRequestPrincipal, FieldAudience,
		FieldPresenter, FieldClaim:
		return texts4
	case FieldPath:
		return pathKinds
	case FieldServiceAccount:
		return accounts
	case FieldSourceIP, FieldRemoteIP, FieldDestinationIP:
		return subnets
	case FieldPort:
		return numbers
	}
	return nil
}

func (m *Match) check() error {
	kinds := m.Field.kinds()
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
