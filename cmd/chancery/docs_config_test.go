package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

// configReference renders a config struct from the comments on its fields: a table of its plain keys, then a section
// for each group.
func configReference(t *testing.T, title string, config reflect.Type) string {
	const header = "\n| Key | Type | Description |\n| --- | --- | --- |\n"
	var plain, groups strings.Builder
	keys := configKeys(t, config, "")
	describedAt := map[reflect.Type]string{}
	for _, k := range keys {
		if k.kind == "group" {
			describedAt[k.group] = k.path
		}
	}
	for _, k := range keys {
		if k.group == nil {
			plain.WriteString(k.rows(t, describedAt))
			continue
		}
		fmt.Fprintf(&groups, "\n### %s\n\n%s%s", k.path, k.doc, header)
		for _, child := range k.children(t) {
			groups.WriteString(child.rows(t, describedAt))
		}
	}
	return "\n## " + title + "\n" + header + plain.String() + groups.String()
}

type configKey struct {
	path, kind, doc string
	group           reflect.Type // the struct that holds its keys, or nil
}

func (k configKey) children(t *testing.T) []configKey {
	if k.group == nil {
		return nil
	}
	if k.kind == "list" {
		return configKeys(t, k.group, k.path+"[].")
	}
	return configKeys(t, k.group, k.path+".")
}

// rows returns the table rows of the key and of all keys below it. A group whose type is in describedAt refers to that
// place instead, in a sentence that test/compat reads.
func (k configKey) rows(t *testing.T, describedAt map[reflect.Type]string) string {
	if k.kind == "group" {
		if first, ok := describedAt[k.group]; ok {
			return fmt.Sprintf("| `%s` | group | %s It is configured like `%s`. |\n", k.path, markdownCell(k.doc), first)
		}
		describedAt[k.group] = k.path
	}
	out := fmt.Sprintf("| `%s` | %s | %s |\n", k.path, k.kind, markdownCell(k.doc))
	for _, child := range k.children(t) {
		out += child.rows(t, describedAt)
	}
	return out
}

var configKinds = map[reflect.Kind]string{
	reflect.String: "string", reflect.Bool: "bool", reflect.Int: "integer", reflect.Uint32: "integer",
	reflect.Float64: "number", reflect.Slice: "list", reflect.Map: "map", reflect.Struct: "group",
}

func configKeys(t *testing.T, config reflect.Type, prefix string) (keys []configKey) {
	comments := map[reflect.Type]map[string]string{}
	for _, f := range declaredFields(config) {
		if comments[f.in] == nil {
			comments[f.in] = fieldComments(t, f.in)
		}
		name := jsonName(f.StructField)
		typ := f.Type
		if f.Anonymous {
			keys = append(keys, configKeys(t, typ, prefix)...)
			continue
		}
		if typ.Kind() == reflect.Pointer {
			typ = typ.Elem()
		}
		k := configKey{path: prefix + name, kind: configKinds[typ.Kind()]}
		if typ.Kind() == reflect.Slice {
			typ = typ.Elem()
		}
		if typ.Kind() == reflect.Struct {
			k.group = typ
		}
		// "Listen is the address." becomes "The address.", and "Files lists paths." becomes "Lists paths."
		m := regexp.MustCompile(`(?s)^` + f.Name + `,?\s+(?:(?:is|are)\s+)?(.+)`).FindStringSubmatch(comments[f.in][f.Name])
		if name == "" || k.kind == "" || m == nil {
			t.Fatalf("%s.%s needs a json tag, a type in configKinds and a comment that starts with its name",
				config, f.Name)
		}
		k.doc = markdownText(sentenceCase(inYAMLTerms(m[1], config, f.Name)))
		keys = append(keys, k)
	}
	return keys
}

func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}

// zeroDefault matches a default that the page's introduction already states for all keys.
var zeroDefault = regexp.MustCompile("\\s+Default:?\\s+`?(none|false)`?\\.")

// inYAMLTerms drops zero defaults from a field's comment, and replaces the Go names of its siblings with their keys.
func inYAMLTerms(doc string, config reflect.Type, field string) string {
	for _, f := range declaredFields(config) {
		if f.Name != field && !f.Anonymous {
			doc = regexp.MustCompile(`([^.]\s)`+f.Name+`\b`).ReplaceAllString(doc, "$1`"+jsonName(f.StructField)+"`")
		}
	}
	return zeroDefault.ReplaceAllString(doc, "")
}

// sentenceCase capitalizes the first word, unless it starts a list of values such as "grpc, http or agent".
func sentenceCase(s string) string {
	if first := strings.Fields(s)[0]; strings.ContainsAny(first, ",_`0123456789") {
		return s
	}
	return strings.ToUpper(s[:1]) + s[1:]
}

// fieldComments reads the comments on a struct's fields from the source of its package.
func fieldComments(t *testing.T, config reflect.Type) map[string]string {
	dir := strings.Replace(config.PkgPath(), "github.com/chancery-project/chancery", "../..", 1)
	files, err := filepath.Glob(dir + "/*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(f) {
			if spec, ok := n.(*ast.TypeSpec); ok && spec.Name.Name == config.Name() {
				comments := map[string]string{}
				for _, field := range spec.Type.(*ast.StructType).Fields.List {
					for _, name := range field.Names {
						comments[name.Name] = field.Doc.Text()
					}
				}
				return comments
			}
		}
	}
	t.Fatalf("%s is not declared in %s", config, dir)
	return nil
}

var docsPage = regexp.MustCompile(`\bdocs/([a-z-]+)/([a-z-]+\.md)(#[a-z0-9-]+)?`)

// markdownText links the pages that a comment names, and escapes markup outside code spans.
func markdownText(s string) string {
	parts := strings.Split(s, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = strings.NewReplacer("*", `\*`, "<", `\<`).Replace(parts[i])
		parts[i] = docsPage.ReplaceAllString(parts[i], "[$2](../$1/$2$3)")
		parts[i] = strings.ReplaceAll(parts[i], "](../reference/", "](")
	}
	return strings.Join(parts, "`")
}

func markdownCell(s string) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(s), " "), "|", `\|`)
}
