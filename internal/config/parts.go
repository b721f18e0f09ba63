package config

import (
	"bytes"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"reflect"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

// A config may have parts that other packages declare. Its struct then has a field with the tags
// `json:"-" config:"parts"`, which lists pointers to further structs. Their keys count as the config's own, at the
// place of that field.

// member is a key of a struct, with its field.
type member struct {
	key   string
	value reflect.Value
}

// partsOf returns the structs in a field of v if that lists parts.
func partsOf(v reflect.Value, f reflect.StructField) (parts []reflect.Value) {
	if f.Tag.Get("config") == "parts" {
		for _, part := range v.FieldByIndex(f.Index).Seq2() {
			parts = append(parts, part.Elem().Elem())
		}
	}
	return parts
}

// allParts returns the parts of a config, which is a pointer.
func allParts(config any) (parts []reflect.Value) {
	if v := reflect.Indirect(reflect.ValueOf(config)); v.Kind() == reflect.Struct {
		for f := range v.Type().Fields() {
			parts = append(parts, partsOf(v, f)...)
		}
	}
	return parts
}

// members returns the keys of a struct and of its parts, in the order of the fields.
func members(v reflect.Value) (all []member) {
	for _, f := range reflect.VisibleFields(v.Type()) {
		if key, _, _ := strings.Cut(f.Tag.Get("json"), ","); key != "" && key != "-" {
			field, _ := v.FieldByIndexErr(f.Index)
			all = append(all, member{key, field})
		}
		for _, part := range partsOf(v, f) {
			all = append(all, members(part)...)
		}
	}
	return all
}

// Keys returns the top-level keys that a config accepts, in the order of the fields. config points to a struct.
func Keys(config any) (keys []string) {
	for _, m := range members(reflect.ValueOf(config).Elem()) {
		keys = append(keys, m.key)
	}
	return keys
}

// Tree returns a decoded config and its parts as JSON values, by top-level key. config points to a struct.
func Tree(config any) (tree map[string]any) {
	for _, part := range append(allParts(config), reflect.ValueOf(config).Elem()) {
		data, _ := jsonv1.Marshal(part.Interface()) // it was decoded from JSON
		_ = jsonv1.Unmarshal(data, &tree)
	}
	return tree
}

// unmarshal strictly decodes JSON into a config and its parts. It reports the first error in the document.
func unmarshal(doc []byte, into any) error {
	strict := json.RejectUnknownMembers(true)
	dec := jsontext.NewDecoder(bytes.NewReader(doc))
	switch hasParts := len(allParts(into)) > 0; {
	case hasParts && dec.PeekKind() == 'n': // decoding an empty file would drop the parts
		return nil
	case !hasParts || dec.PeekKind() != '{':
		return json.Unmarshal(doc, into, strict)
	}
	if _, err := dec.ReadToken(); err != nil {
		return err
	}
	for dec.PeekKind() != '}' {
		key, err := dec.ReadToken()
		if err != nil {
			return err
		}
		field := fieldByKey(reflect.ValueOf(into).Elem(), key.String())
		if !field.IsValid() {
			return yamldoc.UnknownField(dec.StackPointer(), Keys(into))
		}
		if err := json.UnmarshalDecode(dec, field.Addr().Interface(), strict); err != nil {
			return err
		}
	}
	return nil
}
