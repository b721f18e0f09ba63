package phases

import (
	"slices"
	"testing"
	"time"

	board "github.com/chancery-project/chancery/ca/statusrecord"
)

func TestUnionKeepsTheWorseOfTwoReports(t *testing.T) {
	b := func(consumer uint64, until int64, here bool) board.Behind {
		return board.Behind{Consumer: consumer, Until: time.Unix(until, 0), Here: here}
	}
	x := []board.Behind{b(1, 10, false), b(3, 30, false), b(4, 10, true)}
	y := []board.Behind{b(2, 10, false), b(3, 10, true), b(4, 40, false), b(5, 10, false)}
	want := []board.Behind{b(1, 10, false), b(2, 10, false), b(3, 30, true), b(4, 40, true), b(5, 10, false)}
	for _, got := range [][]board.Behind{union(x, y), union(y, x), union(nil, want), union(want, nil)} {
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
