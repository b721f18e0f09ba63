package collect

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSetAgreesWithAMap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for keys := 1; keys < 100; keys++ { // small tables often wrap around
		set := NewKeyed(func(record *int) int { return *record })
		want := map[int]*int{}
		for range 500 {
			if key := random.IntN(keys); random.IntN(3) == 0 {
				set.Delete(key)
				delete(want, key)
			} else {
				if old := set.Put(&key); old != want[key] {
					t.Fatalf("Put(%d) replaced %v, want %v", key, old, want[key])
				}
				want[key] = &key
			}
			for key := range keys {
				if got := set.Get(key); got != want[key] {
					t.Fatalf("Get(%d) = %v, want %v", key, got, want[key])
				}
			}
		}
		got := map[int]*int{}
		for record := range set.All() {
			got[*record] = record
		}
		if !maps.Equal(got, want) || set.Len() != len(want) {
			t.Fatalf("All = %v and Len = %d, want %v", got, set.Len(), want)
		}
	}
}

func TestNilSetIsEmpty(t *testing.T) {
	var set *Keyed[int, int]
	if set.Delete(1); set.Get(1) != nil || set.Len() != 0 || slices.Collect(set.All()) != nil {
		t.Error("a nil Set has records")
	}
}
