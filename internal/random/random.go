// Package random has the draws for jitter and sampling. They come from crypto/rand, because a test can seed that with
// testing/cryptotest.SetGlobalRandom, whereas nothing can seed the top-level functions of math/rand.
package random

import (
	cryptorand "crypto/rand"
	"encoding/binary"
	"math/rand/v2"
)

// source has no state, so the generator is safe for concurrent use.
type source struct{}

func (source) Uint64() uint64 { return Uint64() }

var generator = rand.New(source{})

// Uint64 returns any value.
func Uint64() uint64 {
	var b [8]byte
	cryptorand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:])
}

// N returns a value in [0, n). It panics unless n is positive.
func N[Int ~int | ~int64](n Int) Int { return Int(generator.Int64N(int64(n))) }

// Float64 returns a value in [0, 1).
func Float64() float64 { return generator.Float64() }

// Shuffle puts the elements in a random order.
func Shuffle[T any](s []T) { generator.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] }) }
