// Package statistics summarizes the rounds of a benchmark.
package statistics

import "slices"

// Median returns the middle value, or the mean of the two middle ones. It panics if there are no values.
func Median[T ~int64 | ~float64](values []T) T {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
