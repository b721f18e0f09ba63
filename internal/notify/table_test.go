package notify

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
)

// Readers that follow at any pace end up with the table's contents.
func TestReadersConverge(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	var table Table[int]
	if u, _ := table.Since(0); u.Version != 0 || u.Full {
		t.Fatalf("an unknown table gives %+v", u)
	}
	want := map[string]int{}
	type reader struct {
		every   int
		version uint64
		values  map[string]int
		full    int
	}
	readers := []*reader{{every: 1}, {every: 7}, {every: 500}}
	for i := range 2000 {
		changed := table.Changed()
		if key := fmt.Sprint(random.IntN(20)); random.IntN(3) == 0 {
			delete(want, key)
			table.Apply(nil, []string{key})
		} else {
			want[key] = i
			table.Apply(map[string]int{key: i}, nil)
		}
		select {
		case <-changed:
		default:
			t.Fatal("a change woke no reader")
		}
		for _, r := range readers {
			if i%r.every != 0 {
				continue
			}
			u, _ := table.Since(r.version)
			r.version = u.Version
			if u.Full {
				r.values = map[string]int{}
				r.full++
			}
			maps.Copy(r.values, u.Put)
			for _, key := range u.Removed {
				delete(r.values, key)
			}
			if !maps.Equal(r.values, want) {
				t.Fatalf("change %d: a reader has %v; want %v", i, r.values, want)
			}
		}
	}
	if readers[0].full != 1 || readers[2].full != 4 {
		t.Errorf("the fast reader got %d full updates and the slow one %d; want 1 and 4", readers[0].full, readers[2].full)
	}
}
