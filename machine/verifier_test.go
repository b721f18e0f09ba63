package machine

import (
	"reflect"
	"strings"
	"testing"
)

// A group of MethodConfig that is missing from kinds could be set, but would enroll nothing.
func TestEachGroupOfAMethodHasAKind(t *testing.T) {
	groups := 0
	for field := range reflect.TypeFor[MethodConfig]().Fields() {
		if field.Type.Kind() != reflect.Pointer {
			continue
		}
		groups++
		var c MethodConfig
		reflect.ValueOf(&c).Elem().FieldByIndex(field.Index).Set(reflect.New(field.Type.Elem()))
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if k, err := c.kind(); err != nil || k.key != key {
			t.Errorf("%s selects the kind %q: %v", key, k.key, err)
		}
	}
	if groups != len(kinds) {
		t.Errorf("%d groups, but %d kinds", groups, len(kinds))
	}
}
