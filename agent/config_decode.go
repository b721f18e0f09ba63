package agent

import (
	"encoding/json/v2"
	"fmt"
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// ConfigType returns a struct type with all keys of an agent's config file: those of Config, and those of the
// extensions. The tag `from` of a field names the struct that declares it, as PKGPATH.NAME.
func ConfigType(extensions []Extension) reflect.Type {
	all := fieldsOf(reflect.TypeFor[Config]())
	for _, x := range extensions {
		for _, f := range fieldsOf(reflect.TypeOf(x()).Elem()) {
			if i := indexOfField(all, f.Name); i >= 0 { // a group of both
				group := slices.Concat(fieldsOf(all[i].Type.Elem()), fieldsOf(f.Type))
				all[i].Type = reflect.PointerTo(reflect.StructOf(group))
			} else { // the keys about the process come last
				all = slices.Insert(all, indexOfField(all, "Metrics"), f)
			}
		}
	}
	return reflect.StructOf(all)
}

// fieldsOf returns the fields of a struct, each with the tag `from`.
func fieldsOf(t reflect.Type) (all []reflect.StructField) {
	for f := range t.Fields() {
		if f.Tag.Get("from") == "" {
			f.Tag += reflect.StructTag(fmt.Sprintf(" from:%q", t.PkgPath()+"."+t.Name()))
		}
		all = append(all, f)
	}
	return all
}

func indexOfField(all []reflect.StructField, name string) int {
	return slices.IndexFunc(all, func(f reflect.StructField) bool { return f.Name == name })
}

// decodeConfig sets the keys that a config file has. It first decodes the file strictly as a whole, so that an error
// knows all keys. Then the agent and each extension take their own.
func decodeConfig(data []byte, extensions []Extension, into *Settings) error {
	if err := config.Decode(data, reflect.New(ConfigType(extensions)).Interface()); err != nil {
		return err
	}
	doc, err := yamldoc.One(data)
	if err != nil {
		return err
	}
	for _, keys := range into.extensions {
		if err := json.Unmarshal(doc, keys); err != nil {
			return err
		}
	}
	return json.Unmarshal(doc, &into.Config)
}
