package preflight

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

//go:generate cp ../helm/chancery/values.schema.json .

//go:embed values.schema.json
var chartSchema []byte

const schemaURL = "file:///values.schema.json"

// checkSchema returns one reason for which Helm would reject the values, always the same for the same values.
func checkSchema(values fields) error {
	source, err := jsonschema.UnmarshalJSON(bytes.NewReader(chartSchema))
	if err != nil {
		return fmt.Errorf("reading the chart's schema: %w", err)
	}
	compiler := jsonschema.NewCompiler()
	if err := compiler.AddResource(schemaURL, source); err != nil {
		return fmt.Errorf("reading the chart's schema: %w", err)
	}
	schema, err := compiler.Compile(schemaURL)
	if err != nil {
		return fmt.Errorf("compiling the chart's schema: %w", err)
	}
	err = schema.Validate(values)
	if invalid, ok := errors.AsType[*jsonschema.ValidationError](err); ok {
		return errors.New(slices.Min(violations(compiler, invalid)))
	}
	return err
}

// violations returns a message for each cause of a validation error. Unlike the library's messages, these quote no
// value, because a value may be a secret.
func violations(compiler *jsonschema.Compiler, e *jsonschema.ValidationError) (all []string) {
	switch k := e.ErrorKind.(type) {
	case *kind.AdditionalProperties:
		known := slices.Sorted(maps.Keys(compiler.MustCompile(e.SchemaURL).Properties))
		name := valuePath(append(e.InstanceLocation, slices.Min(k.Properties)))
		return []string{fmt.Sprintf("the chart has no value %.200q; the keys there are %s",
			name, strings.Join(known, ", "))}
	case *kind.PropertyNames: // the library overwrites the InstanceLocation of this kind, so the schema's is used
		group := schemaSteps.Replace(strings.TrimPrefix(e.SchemaURL, schemaURL))
		return []string{fmt.Sprintf("the key %.80q in %s must %s", k.Property, group, rule(e.Causes[0].ErrorKind))}
	}
	if len(e.Causes) == 0 {
		return []string{fmt.Sprintf("the value %.200s must %s", valuePath(e.InstanceLocation), rule(e.ErrorKind))}
	}
	for _, cause := range e.Causes {
		all = append(all, violations(compiler, cause)...)
	}
	return all
}

// schemaSteps turns #/properties/a/properties/b/propertyNames into a.b.
var schemaSteps = strings.NewReplacer(
	"#/properties/", "", "#/definitions/", "", "/properties/", ".", "/propertyNames", "")

// valuePath formats the location of a value for a message, such as server.storage.size.
func valuePath(location []string) string {
	var p jsontext.Pointer
	for _, token := range location {
		p = p.AppendToken(token)
	}
	return yamldoc.FieldPath(p)
}

// rule returns what a keyword of the schema demands, as the words that follow "must".
func rule(broken jsonschema.ErrorKind) string {
	switch k := broken.(type) {
	case *kind.Type:
		return fmt.Sprintf("be of type %s, not %s", strings.Join(k.Want, " or "), k.Got)
	case *kind.Enum:
		choices, _ := json.Marshal(k.Want)
		return "be one of " + string(choices)
	case *kind.Pattern:
		return "match " + k.Want
	case *kind.MinLength:
		return fmt.Sprint("have a length of at least ", k.Want)
	case *kind.Minimum:
		return "be at least " + k.Want.RatString()
	case *kind.Maximum:
		return "be at most " + k.Want.RatString()
	case *kind.Required:
		return "have the key " + k.Missing[0]
	}
	return "satisfy the schema's keyword " + strings.Join(broken.KeywordPath(), "/")
}
