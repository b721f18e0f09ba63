package phases

import (
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
)

func TestUnionKeepsTheWorseOfTwoReports(t *testing.T) {
	b := func(consumer uint64, until int64, here bool) statusrecord.Behind {
		return statusrecord.Behind{Consumer: consumer, Until: time.Unix(until, 0), Here: here}
	}
	x := []statusrecord.Behind{b(1, 10, false), b(3, 30, false), b(4, 10, true)}
	y := []statusrecord.Behind{b(2, 10, false), b(3, 10, true), b(4, 40, false), b(5, 10, false)}
	want := []statusrecord.Behind{b(1, 10, false), b(2, 10, false), b(3, 30, true), b(4, 40, true), b(5, 10, false)}
	for _, got := range [][]statusrecord.Behind{union(x, y), union(y, x), union(nil, want), union(want, nil)} {
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
