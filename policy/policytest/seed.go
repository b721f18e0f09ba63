package policytest

import (
	"os"
	"strconv"
	"testing"
)

// Seed returns a fixed seed, so that test runs are reproducible. Set AGREEMENT_SEED=N to try others.
func Seed(t testing.TB) uint64 {
	t.Helper()
	text := os.Getenv("AGREEMENT_SEED")
	if text == "" {
		return 8
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("AGREEMENT_SEED: %v", err)
	}
	return n
}
