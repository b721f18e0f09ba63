package yamldoc

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
)

var (
	// parser rewrites the YAML parser's messages as one plain line.
	parser = strings.NewReplacer("yaml: ", "", "unmarshal errors:", "", "\n  ", " ", "\n", " ", " already set in map", " occurs twice")
	// lineOf matches the position in a parser's message, such as "line 3: ".
	lineOf = regexp.MustCompile(`\bline (\d+)(: |,)?`)
)

// SyntaxError splits a YAML parser error into its line (from 1, or 0 if unknown) and its message.
func SyntaxError(err error) (line int, message string) {
	message = parser.Replace(fmt.Sprintf("%.4000s", err))
	if m := lineOf.FindStringSubmatchIndex(message); m != nil {
		line, _ = strconv.Atoi(message[m[2]:m[3]])
		message = message[:m[0]] + message[m[1]:]
	}
	message = strings.TrimSpace(message)
	// Unmarshal errors are about keys, and need no introduction. The parser's other messages do.
	if !strings.Contains(err.Error(), "unmarshal errors:") {
		message = "invalid YAML: " + message
	}
	return line, message
}

// FieldError is an error from a type's own unmarshaler, whose message is shown as it is.
type FieldError string

// Error returns the message.
func (w FieldError) Error() string { return string(w) }

// DecodingError rewords a JSON decoder error for the author of the file, with the field's path and the expected value
// instead of Go types. It returns nil and other errors unchanged.
func DecodingError(err error) error {
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok && errors.Is(e, jsontext.ErrDuplicateName) {
		return fmt.Errorf("%s occurs twice", FieldPath(e.JSONPointer))
	}
	e, ok := errors.AsType[*json.SemanticError](err)
	if !ok {
		return err
	}
	field := FieldPath(e.JSONPointer)
	if own, ok := errors.AsType[FieldError](e.Err); ok {
		if field == "" {
			return own
		}
		return fmt.Errorf("%s: %w", field, own)
	}
	switch {
	case errors.Is(e, json.ErrUnknownName):
		return UnknownField(e.JSONPointer, fieldNames(e.GoType))
	case field == "" && len(fieldNames(e.GoType)) > 0:
		return errors.New("expected a mapping with fields such as " + exampleFields(e.GoType))
	case field == "":
		return fmt.Errorf("expected %s", kindName(e.GoType))
	case (e.JSONKind == '{' || e.JSONKind == '[') && e.GoType != nil && e.GoType.Kind() == reflect.String:
		return fmt.Errorf("%s should be a string, not a mapping or a list", field)
	}
	return fmt.Errorf("%s should be %s", field, kindName(e.GoType))
}

// UnknownField returns the error for a field whose name is none of the known ones.
func UnknownField(p jsontext.Pointer, known []string) error {
	field := FieldPath(p)
	if strings.Contains(p.LastToken(), noBreakSpace) {
		return fmt.Errorf("unknown field %q: %s", field, hasNoBreakSpace)
	}
	if meant := text.Nearest(p.LastToken(), known); meant != "" {
		return fmt.Errorf("unknown field %q; did you mean %q?", field, meant)
	}
	return fmt.Errorf("unknown field %q; known fields are %s", field, strings.Join(known, ", "))
}

// FieldPath turns /rules/0/from into rules[0].from.
func FieldPath(p jsontext.Pointer) string {
	var b strings.Builder
	for token := range p.Tokens() {
		switch _, err := strconv.Atoi(token); {
		case err == nil:
			fmt.Fprintf(&b, "[%s]", token)
		case b.Len() > 0:
			b.WriteString("." + token)
		default:
			b.WriteString(token)
		}
	}
	return b.String()
}

// fieldNames returns the JSON field names of a struct, including embedded ones. It follows pointers and slices.
func fieldNames(t reflect.Type) []string {
	for t != nil && (t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice) {
		t = t.Elem()
	}
	if t == nil || t.Kind() != reflect.Struct {
		return nil
	}
	var names []string
	for f := range t.Fields() {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && name != "-" {
			names = append(names, name)
		} else if f.Anonymous && name == "" {
			names = append(names, fieldNames(f.Type)...)
		}
	}
	return names
}

// maxExampleFields limits the field names after "such as".
const maxExampleFields = 5

func exampleFields(t reflect.Type) string {
	names := fieldNames(t)
	return strings.Join(names[:min(len(names), maxExampleFields)], ", ")
}

// kindName describes the YAML value that a Go type expects, to follow "should be".
func kindName(t reflect.Type) string {
	if t == nil {
		return "a different type"
	}
	switch t.Kind() {
	case reflect.String:
		return "a string; quote it if it looks like a number or a boolean"
	case reflect.Bool:
		return "true or false"
	case reflect.Int, reflect.Int64, reflect.Int32:
		return "a whole number"
	case reflect.Uint16:
		return "a whole number from 0 to 65535"
	case reflect.Uint, reflect.Uint32, reflect.Uint64:
		return "a whole number from 0"
	case reflect.Float64:
		return "a number"
	case reflect.Slice:
		return "a list, such as [a, b]"
	case reflect.Struct:
		if names := exampleFields(t); names != "" {
			return "a mapping with fields such as " + names
		}
		return "a mapping"
	case reflect.Map:
		return "a mapping"
	case reflect.Pointer:
		return kindName(t.Elem())
	}
	return "of type " + t.String()
}
