package lists

import (
	"reflect"
	"strconv"
	"testing"
)

func TestResultsKeepTheOrderAndAreNilIfEmpty(t *testing.T) {
	all := []int{3, 4, 1, 2}
	even := func(n int) bool { return n%2 == 0 }
	for name, c := range map[string]struct{ got, want any }{
		"Map":                  {Map(all, strconv.Itoa), []string{"3", "4", "1", "2"}},
		"Map of nothing":       {Map(all[:0], strconv.Itoa), []string(nil)},
		"Filter":               {Filter(all, even), []int{4, 2}},
		"Filter without match": {Filter(all[:1], even), []int(nil)},
		"Find":                 {Find(all, even), 4},
		"Find without match":   {Find(all[:1], even), 0},
		"AppendNew":            {AppendNew(all, 5, 4, 5), []int{3, 4, 1, 2, 5}},
		"the input":            {all, []int{3, 4, 1, 2}},
	} {
		if !reflect.DeepEqual(c.got, c.want) {
			t.Errorf("%s: got %#v; want %#v", name, c.got, c.want)
		}
	}
}
