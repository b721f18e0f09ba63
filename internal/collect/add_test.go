package collect

import "testing"

func TestAddDeletesAZeroCount(t *testing.T) {
	counts := map[string]int{}
	if sum := AddCount(counts, "a", 2); sum != 2 || counts["a"] != 2 {
		t.Errorf("got %d and %v; want 2", sum, counts)
	}
	if sum := AddCount(counts, "a", -2); sum != 0 || len(counts) != 0 {
		t.Errorf("got %d and %v; want no entry", sum, counts)
	}
}
