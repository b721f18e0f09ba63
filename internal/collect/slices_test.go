package collect

import (
	"errors"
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
		"Distinct":             {Distinct([]int{3, 1, 3, 2, 1}), []int{1, 2, 3}},
		"the input":            {all, []int{3, 4, 1, 2}},
	} {
		if !reflect.DeepEqual(c.got, c.want) {
			t.Errorf("%s: got %#v; want %#v", name, c.got, c.want)
		}
	}
}

func TestSummaries(t *testing.T) {
	all := []string{"a", "bb", "c"}
	length := func(s string) int { return len(s) }
	for name, c := range map[string]struct{ got, want any }{
		"Count":            {Count(all, func(s string) bool { return len(s) == 1 }), 2},
		"Sum":              {Sum(all, length), 4},
		"Set":              {Set(all, length), map[int]bool{1: true, 2: true}},
		"Set of nothing":   {Set(nil, length), map[int]bool{}},
		"Index":            {Index(all, length), map[int]string{1: "c", 2: "bb"}},
		"Index of nothing": {Index(nil, length), map[int]string{}},
	} {
		if !reflect.DeepEqual(c.got, c.want) {
			t.Errorf("%s: got %#v; want %#v", name, c.got, c.want)
		}
	}
}

func TestTryMapStopsAtTheFirstError(t *testing.T) {
	if got, err := TryMap([]string{"2", "1"}, strconv.Atoi); err != nil || !reflect.DeepEqual(got, []int{2, 1}) {
		t.Errorf("got %v, %v", got, err)
	}
	if got, err := TryMap(nil, strconv.Atoi); got != nil || err != nil {
		t.Errorf("of nothing: got %#v, %v", got, err)
	}
	got, err := TryMap([]string{"1", "x", "y"}, strconv.Atoi)
	if failure, ok := errors.AsType[*strconv.NumError](err); got != nil || !ok || failure.Num != "x" {
		t.Errorf("got %v, %v", got, err)
	}
}
