package config

import (
	"encoding/json/jsontext"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

// checkBlankGroups rejects an optional group that has no value, such as `jwt:`. Its author may mean on or off. Guessing
// "on" would admit admins or create keys where the author has only commented out the group's keys. An explicit null
// means off, because that is how Helm's values remove a default.
func checkBlankGroups(data []byte, config reflect.Value) error {
	for _, blank := range yamldoc.Blanks(data) {
		v := valueAt(config, blank.Path)
		if v.Kind() == reflect.Pointer && v.Type().Elem().Kind() == reflect.Struct && v.IsNil() {
			return fmt.Errorf("line %d: %s has no value; to use it, indent its keys below it or write `%s: {}`, and "+
				"otherwise remove it", blank.Line, yamldoc.FieldPath(blank.Path), blank.Path.LastToken())
		}
	}
	return nil
}

// DescribeBlanks describes the keys of a decoded config that have no value, each with the value that applies instead.
// defaults maps the end of a key's path to the text of its default. For other keys, the value is taken from config.
func DescribeBlanks(data []byte, config any, defaults map[string]string) (all []string) {
	for _, blank := range yamldoc.Blanks(data, slices.Collect(maps.Keys(defaults))...) {
		path := yamldoc.FieldPath(blank.Path)
		applies := "its default"
		v := valueAt(reflect.ValueOf(config), blank.Path)
		if v.Kind() == reflect.Bool || (v.IsValid() && v.Kind() != reflect.Struct && !v.IsZero()) {
			applies = fmt.Sprint(reflect.Indirect(v))
		}
		for end, value := range defaults {
			if strings.HasSuffix(path, end) {
				applies = value
			}
		}
		all = append(all, fmt.Sprintf("%s on line %d, so %s applies", path, blank.Line, applies))
	}
	return all
}

// valueAt returns the field at a path through structs and slices, or the zero Value.
func valueAt(v reflect.Value, path jsontext.Pointer) reflect.Value {
	for token := range path.Tokens() {
		v = reflect.Indirect(v)
		switch i, err := strconv.Atoi(token); {
		case v.Kind() == reflect.Slice && err == nil && i >= 0 && i < v.Len():
			v = v.Index(i)
		case v.Kind() == reflect.Struct:
			v = fieldByKey(v, token)
		default:
			return reflect.Value{}
		}
	}
	return v
}

// fieldByKey returns the field of a struct or of its parts whose json tag has the name key, or the zero Value.
func fieldByKey(v reflect.Value, key string) reflect.Value {
	for _, m := range members(v) {
		if m.key == key {
			return m.value
		}
	}
	return reflect.Value{}
}
