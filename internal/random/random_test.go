package random

import (
	"fmt"
	"testing"
	"testing/cryptotest"
	"time"
)

func TestASeedDecidesEveryDraw(t *testing.T) {
	draws := func(seed uint64) [4]string {
		cryptotest.SetGlobalRandom(t, seed)
		order := []rune("abcdefghij")
		Shuffle(order)
		return [4]string{string(order), N(time.Hour).String(), fmt.Sprint(Float64()), fmt.Sprint(Uint64())}
	}
	first, again, other := draws(1), draws(1), draws(2)
	for i := range first {
		if first[i] != again[i] || first[i] == other[i] {
			t.Errorf("the seed 1 gives %s and then %s, and the seed 2 gives %s", first[i], again[i], other[i])
		}
	}
}
