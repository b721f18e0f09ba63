package destinationrule

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	networking "istio.io/api/networking/v1alpha3"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// decode reads the spec of an object. It returns nil if that fails.
func (p *parser) decode(data []byte) *networking.DestinationRule {
	var top map[string]json.RawMessage
	if err := json.Unmarshal(data, &top); err != nil || len(top["spec"]) == 0 {
		p.fail("spec", "is missing")
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(top)) {
		if !slices.Contains([]string{"apiVersion", "kind", "metadata", "spec", "status"}, key) {
			p.fail("", "unknown field %.80q; check its indentation", key)
		}
	}
	if n := len(top["spec"]); n > maxSpecBytes {
		p.fail("spec", "has %d bytes; the limit is %d", n, maxSpecBytes)
		return nil
	}
	var spec any
	in := new(networking.DestinationRule)
	d := json.NewDecoder(bytes.NewReader(top["spec"]))
	d.UseNumber()
	err := d.Decode(&spec)
	if err == nil {
		data, err = json.Marshal(p.normalize("spec", in.ProtoReflect().Descriptor(), spec))
	}
	if len(p.errors) > 0 {
		return nil
	}
	if err == nil {
		err = protojson.Unmarshal(data, in)
	}
	if err != nil {
		_, cause, _ := strings.Cut(err.Error(), "): ") // without the position in the JSON, which the user never saw
		p.fail("spec", "%.200s", cmp.Or(cause, err.Error()))
		return nil
	}
	return in
}

// normalize reports unknown fields with their paths, and rewrites durations: Istio takes Go's, such as 30ms, and
// protojson only seconds. It leaves values of the wrong type to protojson.
func (p *parser) normalize(path string, m protoreflect.MessageDescriptor, value any) any {
	switch v := value.(type) {
	case string:
		if m.FullName() == "google.protobuf.Duration" {
			d, err := time.ParseDuration(v)
			if err != nil {
				p.fail(path, "is %.80q; it should be a duration, such as 30ms or 5m", v)
			}
			return fmt.Sprintf("%.9fs", d.Seconds())
		}
	case []any:
		for i := range v {
			v[i] = p.normalize(fmt.Sprintf("%s[%d]", path, i), m, v[i])
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			field := m.Fields().ByJSONName(key)
			if field == nil {
				field = m.Fields().ByTextName(key)
			}
			if field == nil {
				p.fail(path, "unknown field %.80q", key)
			} else if inner := field.Message(); inner != nil && !field.IsMap() {
				v[key] = p.normalize(path+"."+key, inner, v[key])
			}
		}
	}
	return value
}
