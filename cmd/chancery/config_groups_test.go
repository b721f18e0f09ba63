package main

import (
	"reflect"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/ca/ceremony"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server"
)

// configTypes are the types of all config files.
var configTypes = []reflect.Type{
	reflect.TypeFor[server.Config](), reflect.TypeFor[agent.Config](), reflect.TypeFor[ceremony.Config](),
}

// newConfig returns an empty config of a type, with the keys of its extensions.
func newConfig(config reflect.Type) any {
	switch config {
	case reflect.TypeFor[server.Config]():
		return server.NewConfig(extensions.Server())
	case reflect.TypeFor[agent.Config]():
		return agent.NewConfig(extensions.Agent())
	}
	return reflect.New(config).Interface()
}

// declaredField is a field of a config, and the struct that declares it.
type declaredField struct {
	reflect.StructField
	in reflect.Type
}

// declaredFields returns the fields of a config struct. Those of its extensions replace the field that lists them.
func declaredFields(config reflect.Type) (all []declaredField) {
	for f := range config.Fields() {
		if f.Tag.Get("config") != "parts" {
			all = append(all, declaredField{f, config})
			continue
		}
		for _, part := range reflect.ValueOf(newConfig(config)).Elem().FieldByIndex(f.Index).Seq2() {
			all = append(all, declaredFields(part.Elem().Type().Elem())...)
		}
	}
	return all
}

// walkConfig calls visit with the path and type of every key below a struct. Lists add "[]" to their children's paths.
func walkConfig(config reflect.Type, prefix string, visit func(path string, typ reflect.Type)) {
	for _, f := range declaredFields(config) {
		if f.Anonymous {
			walkConfig(f.Type, prefix, visit)
		}
		if f.Anonymous || !f.IsExported() {
			continue
		}
		path := prefix + jsonName(f.StructField)
		typ := f.Type
		visit(path, typ)
		if typ.Kind() == reflect.Pointer {
			typ = typ.Elem()
		}
		if typ.Kind() == reflect.Slice {
			path += "[]"
			typ = typ.Elem()
		}
		if typ.Kind() == reflect.Pointer {
			typ = typ.Elem()
		}
		if typ.Kind() == reflect.Struct {
			walkConfig(typ, path+".", visit)
		}
	}
}

// yamlWith returns a file that has only the key at path.
func yamlWith(path, value string) string {
	var text, indent string
	for key := range strings.SplitSeq(path, ".") {
		key, list := strings.CutSuffix(key, "[]")
		text += "\n" + indent + key + ":"
		if indent += "  "; list {
			text += "\n" + indent + "-"
			indent += "  "
		}
	}
	return text + " " + value + "\n"
}

func TestEmptyConfigGroupIsEnabledOrRefused(t *testing.T) {
	refused := 0
	for _, configType := range configTypes {
		decode := func(text string) (any, error) {
			into := newConfig(configType)
			return into, config.Decode([]byte(text), into)
		}
		walkConfig(configType, "", func(path string, typ reflect.Type) {
			if typ.Kind() == reflect.Pointer {
				typ = typ.Elem()
			}
			group := typ.Kind() == reflect.Struct // a map without a value is an empty map
			for _, null := range []string{"null", "~"} {
				if _, err := decode(yamlWith(path, null)); err != nil {
					t.Errorf("%s: %s: %s: %v", configType, path, null, err)
				}
			}
			for _, blank := range []string{"", "# key: value"} {
				got, err := decode(yamlWith(path, blank))
				switch enabled, _ := decode(yamlWith(path, "{}")); {
				case err != nil && group && strings.Contains(err.Error(), strings.ReplaceAll(path, "[]", "[0]")+" has no value"):
					refused++
				case err != nil:
					t.Errorf("%s: %s: %v", configType, path, err)
				case group && !reflect.DeepEqual(got, enabled):
					t.Errorf("%s: %s without a value is neither refused nor the same as {}", configType, path)
				}
			}
		})
	}
	if refused < 60 {
		t.Errorf("only %d files were refused", refused)
	}
}

func TestEmptyConfigGroupInOtherNotations(t *testing.T) {
	for text, want := range map[string]string{
		"---\nlisten: a\njwt:\n...\n": "line 3: jwt has no value",
		"{listen: a, jwt: }":          "line 1: jwt has no value",
		"listen: a\r\njwt:\r\n":       "line 2: jwt has no value",
		"<<: {jwt: }":                 "line 1: jwt has no value",
		"machines:\n methods:\n - &a {tpm: {}}\n - {tpm: }\n": "line 4: machines.methods[1].tpm has no value",
		"admission:\nadmins:\nlisten:\n":                      "",
		"# nothing\n":                                         "",
	} {
		err := config.Decode([]byte(text), server.NewConfig(extensions.Server()))
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
