package collect

import (
	"reflect"
	"testing"
)

func TestAGroupExistsOnlyWhileItHasEntries(t *testing.T) {
	type groups = map[string]map[int]bool
	all := groups{}
	expect := func(want groups) {
		t.Helper()
		if !reflect.DeepEqual(all, want) {
			t.Errorf("got %v; want %v", all, want)
		}
	}
	all["a"] = Put(all["a"], 1, true)
	all["a"] = Put(all["a"], 2, false)
	expect(groups{"a": {1: true, 2: false}})
	DeleteFrom(all, "a", 1)
	DeleteFrom(all, "b", 2)
	expect(groups{"a": {2: false}})
	DeleteFrom(all, "a", 2)
	expect(groups{})
}
