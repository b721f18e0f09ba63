package destinationrule

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh/registry"
)

// A rule is valid or has errors, is read the same each time, and closes its targets if it is invalid.
func FuzzDecode(f *testing.F) {
	for _, seed := range []string{
		`{"host":"a","trafficPolicy":{"tls":{"mode":"ISTIO_MUTUAL"},"connectionPool":{"tcp":{"connectTimeout":"30ms"}}}}`,
		`{"host":"*.a","exportTo":["."],"trafficPolicy":{"portLevelSettings":[{"port":{"number":70000}},null]}}`,
		`{"host":"a","subsets":[{"name":"v1","trafficPolicy":{"tls":{"mode":"SIMPLE","caCertificates":"/ca.pem"}}}]}`,
		`{"host":"a","workloadSelector":{"matchLabels":{"a":"b"}},"trafficPolicy":{"tsl":{}}}`, `null`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, spec string) {
		if !json.Valid([]byte(spec)) {
			return
		}
		data := []byte(`{"apiVersion":"networking.istio.io/v1","kind":"DestinationRule",` +
			`"metadata":{"name":"r","namespace":"shop"},"spec":` + spec + `}`)
		o := registry.Decode("", Kind, data, "")
		again := registry.Decode("", Kind, data, "")
		if valid := len(o.Errors) == 0; (valid && (o.Value == nil || o.Closed)) || (!valid && o.Closed != (o.Value != nil)) {
			t.Errorf("got %+v", o)
		}
		if len(o.Errors) > 0 && Kind.Close != nil && !o.Closed && strings.Contains(spec, `"trafficPolicy":{"tls":{"mode"`) {
			t.Errorf("an invalid rule with TLS settings closes nothing: %v", o.Errors)
		}
		if !reflect.DeepEqual(o.Value, again.Value) {
			t.Errorf("replicas would disagree: %+v, %+v", o.Value, again.Value)
		}
	})
}
