package serials

import (
	"bytes"
	"math/bits"
	"testing"
	"testing/cryptotest"
)

func TestValuesAreUniqueAndBalanced(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	const n = 5000
	seen := map[[Size]byte]bool{}
	ones := 0
	for range 2 { // a restart repeats no value
		s := New(Key{1})
		for range n {
			var v [Size]byte
			s.Next(v[:])
			seen[v] = true
			for _, b := range v {
				ones += bits.OnesCount8(b)
			}
		}
	}
	if share := float64(ones) / (2 * n * Size * 8); len(seen) != 2*n || share < 0.49 || share > 0.51 {
		t.Errorf("%d distinct values, with %.3f of the bits set", len(seen), share)
	}
}

func TestOnlyTheKeyLocatesAValue(t *testing.T) {
	value := make([]byte, Size)
	again := make([]byte, Size)
	want := Position{7, 9}
	Key{1}.Cipher().Put(value, want)
	if got, ok := (Key{1}).Cipher().Locate(value); !ok || got != want {
		t.Errorf("located at %v, %v", got, ok)
	}
	Key{2}.Cipher().Put(again, want)
	if _, ok := (Key{2}).Cipher().Locate(value); ok || bytes.Equal(value, again) {
		t.Error("another key has the same value")
	}
}
