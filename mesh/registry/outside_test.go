package registry

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	networking "istio.io/api/networking/v1alpha3"

	"github.com/chancery-project/chancery/test/fields"
)

// specPaths returns the fields that a type decodes.
func specPaths(t reflect.Type, prefix string) (all []string) {
	for f := range t.Fields() {
		path := prefix + f.Tag.Get("json")
		if f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct {
			all = append(all, specPaths(f.Type.Elem(), path+".")...)
		} else {
			all = append(all, path)
		}
	}
	return all
}

func TestFieldsOfOutsideEntriesAreClassified(t *testing.T) {
	table := fields.Table{}
	for _, path := range []string{
		"hosts", "addresses", "exportTo", "location", "resolution", "subjectAltNames", "workloadSelector.*",
		"ports.number", "ports.protocol", "ports.name", "ports.targetPort", "endpoints.address", "endpoints.ports",
	} {
		table[path] = fields.Enforced
	}
	table["endpoints.labels"] = fields.Unsupported // with a request for mTLS or HBONE, the entry opens nothing
	values := map[string]string{"network": `"a"`, "locality": `"a"`, "weight": "1", "serviceAccount": `"a"`}
	for name := range values {
		table["endpoints."+name] = fields.Irrelevant
	}
	upstream := fields.Proto(new(networking.ServiceEntry).ProtoReflect().Descriptor())
	table.Check(t, upstream)
	known := specPaths(reflect.TypeFor[serviceEntrySpec](), "")
	for _, path := range upstream {
		if !slices.Contains(known, strings.TrimSuffix(path, ".labels")) && !slices.Contains(known, path) {
			t.Errorf("%s would be reported as unknown", path)
		}
	}

	values["labels"] = `{"networking.istio.io/tunnel": "http"}`
	for name, value := range values {
		o := Decode("east", ServiceEntries, []byte(`{"metadata": {"name": "a"}, "spec": {"hosts": ["a.example.com"],
			"ports": [{"number": 443, "protocol": "TLS"}], "resolution": "STATIC",
			"endpoints": [{"address": "192.0.2.1", "`+name+`": `+value+`}]}}`), "shop")
		opens := o.Value.(*Entry).Outside != nil
		if len(o.Warnings) == 0 || opens != (table["endpoints."+name] == fields.Irrelevant) {
			t.Errorf("%s: opens: %v, with the warnings %v", name, opens, o.Warnings)
		}
	}
}
