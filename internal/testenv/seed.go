package testenv

import (
	"cmp"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/random"
)

// SeedVariable is the environment variable with the seed.
const SeedVariable = "CHANCERY_SEED"

// Seed returns the seed, and logs it if the test fails.
func Seed(t testing.TB) uint64 {
	t.Helper()
	text := cmp.Or(os.Getenv(SeedVariable), "1")
	if text == "new" {
		text = strconv.FormatUint(random.Uint64(), 10)
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s=%s: want a number or new", SeedVariable, text)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s=%d repeats this test's inputs", SeedVariable, seed)
		}
	})
	return seed
}

// Rand returns a generator for one goroutine. Its values depend on the seed and on the test's name.
func Rand(t testing.TB) *rand.Rand {
	t.Helper()
	name := fnv.New64a()
	name.Write([]byte(t.Name()))
	return rand.New(rand.NewPCG(Seed(t), name.Sum64()))
}

// RandDuration returns a duration in [0, limit).
func RandDuration(r *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(limit)))
}
