package rpc

import (
	"testing"
	"time"
)

func TestOnlyTheZeroTimeIsAbsent(t *testing.T) {
	for _, want := range []time.Time{{}, time.Unix(0, 0), time.Unix(1800000000, 5)} {
		stamp := Timestamp(want)
		if got := Time(stamp); (stamp == nil) != want.IsZero() || !got.Equal(want) {
			t.Errorf("%v became %v, and then %v", want, stamp, got)
		}
	}
}
