package preflight

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
)

//go:generate cp ../helm/chancery/values.schema.json .

//go:embed values.schema.json
var chartSchema []byte

// valueSchema has the keywords of JSON Schema that the chart uses. Decoding fails on any other.
type valueSchema struct {
	Draft string `json:"$schema"`
	Ref   string `json:"$ref"`

	Type                    string
	Enum                    []any
	Pattern                 string
	MinLength               int
	Minimum, Maximum        *float64
	Items, PropertyNames    *valueSchema
	Required                []string
	Definitions, Properties map[string]*valueSchema
	AdditionalProperties    *valueSchema

	forbidden bool // the schema is false
}

func (s *valueSchema) UnmarshalJSON(data []byte) error {
	s.forbidden = string(data) == "false"
	if s.forbidden {
		return nil
	}
	type keywords valueSchema
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	return decoder.Decode((*keywords)(s))
}

// checkSchema returns the first reason for which Helm would reject the values. Its errors quote no value, because one
// may be a secret.
func checkSchema(data []byte) error {
	var root valueSchema
	if err := json.Unmarshal(chartSchema, &root); err != nil {
		return fmt.Errorf("reading the chart's schema: %w", err)
	}
	var values any
	if err := json.Unmarshal(data, &values); err != nil {
		return err
	}
	return root.check(&root, "", values)
}

// resolve follows a reference such as #/definitions/port.
func (s *valueSchema) resolve(ref string) *valueSchema {
	for step := range slices.Chunk(strings.Split(ref, "/")[1:], 2) {
		s = map[string]map[string]*valueSchema{"definitions": s.Definitions, "properties": s.Properties}[step[0]][step[1]]
	}
	return s
}

func (s *valueSchema) check(root *valueSchema, path string, value any) error {
	if s == nil {
		return nil
	}
	if s.Ref != "" {
		return root.resolve(s.Ref).check(root, path, value)
	}
	if rule := s.violation(value); rule != "" {
		return fmt.Errorf("the value %.200s must %s", path, rule)
	}
	items, _ := value.([]any)
	for i, item := range items {
		if err := s.Items.check(root, fmt.Sprintf("%s[%d]", path, i), item); err != nil {
			return err
		}
	}
	group, _ := value.(fields)
	for _, key := range slices.Sorted(maps.Keys(group)) {
		name := strings.TrimPrefix(path+"."+key, ".")
		property, known := s.Properties[key]
		if !known {
			property = s.AdditionalProperties
		}
		if property != nil && property.forbidden {
			return fmt.Errorf("the chart has no value %.200q; the keys there are %s",
				name, strings.Join(slices.Sorted(maps.Keys(s.Properties)), ", "))
		}
		if rule := s.PropertyNames.violation(key); rule != "" {
			return fmt.Errorf("the key %.80q in %s must %s", key, path, rule)
		}
		if err := property.check(root, name, group[key]); err != nil {
			return err
		}
	}
	return nil
}

// violation returns the rule that a value itself breaks, as the words that follow "must".
func (s *valueSchema) violation(value any) string {
	if s == nil {
		return ""
	}
	kind := "null"
	switch v := value.(type) {
	case bool:
		kind = "boolean"
	case []any:
		kind = "array"
	case string:
		if kind = "string"; len(v) < s.MinLength {
			return fmt.Sprintf("have a length of at least %d", s.MinLength)
		} else if !regexp.MustCompile(s.Pattern).MatchString(v) {
			return "match " + s.Pattern
		}
	case float64:
		if kind = "number"; v == math.Trunc(v) {
			kind = "integer"
		}
		if s.Minimum != nil && v < *s.Minimum {
			return fmt.Sprint("be at least ", *s.Minimum)
		} else if s.Maximum != nil && v > *s.Maximum {
			return fmt.Sprint("be at most ", *s.Maximum)
		}
	case fields:
		kind = "object"
		for _, key := range s.Required {
			if _, ok := v[key]; !ok {
				return "have the key " + key
			}
		}
	}
	if s.Type != "" && s.Type != kind {
		return fmt.Sprintf("be of type %s, not %s", s.Type, kind)
	}
	if s.Enum != nil && !slices.Contains(s.Enum, value) {
		choices, _ := json.Marshal(s.Enum)
		return "be one of " + string(choices)
	}
	return ""
}
