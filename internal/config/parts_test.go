package config

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
)

type testGroup struct {
	Size int `json:"size,omitempty"`
}

type testPart struct {
	Middle *testGroup `json:"middle,omitempty"`
}

func TestAConfigWithPartsDecodesLikeOneStruct(t *testing.T) {
	type whole struct {
		First  string     `json:"first,omitempty"`
		Middle *testGroup `json:"middle,omitempty"`
		Last   bool       `json:"last,omitempty"`
	}
	type divided struct {
		First string `json:"first,omitempty"`
		Parts []any  `json:"-" config:"parts"`
		Last  bool   `json:"last,omitempty"`
	}
	for _, text := range []string{
		"", "{}", "first: a\nmiddle: {size: 1}\nlast: true", "middle: null", "middle:", "last:", "middle: {size: }",
		"midle: {}", "zzzzzzzz: 1", "'-': 1", "'': 1", "middle: {sise: 1}", "middle: 1", "first: 1", "last: 1\nzzzzzzzz: 1",
		"middle: {}\nmiddle: {}", "middle\u00a0: {}",
	} {
		want, got := new(whole), &divided{Parts: []any{new(testPart)}}
		wantErr, gotErr := Decode([]byte(text), want), Decode([]byte(text), got)
		if fmt.Sprint(gotErr) != fmt.Sprint(wantErr) {
			t.Errorf("%q: got %v, want %v", text, gotErr, wantErr)
		}
		if wantErr == nil && (!reflect.DeepEqual(Tree(got), Tree(want)) || !slices.Equal(Keys(got), Keys(want)) ||
			!slices.Equal(DescribeBlanks([]byte(text), got, nil), DescribeBlanks([]byte(text), want, nil))) {
			t.Errorf("%q: got %v with the keys %v, want %v", text, Tree(got), Keys(got), Tree(want))
		}
	}
}
