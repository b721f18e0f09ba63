// Package lists has the operations on slices that the standard library lacks.
package lists

import "slices"

// Map returns the result of convert for each item, or nil if there are none.
func Map[T, U any](all []T, convert func(T) U) []U {
	if len(all) == 0 {
		return nil
	}
	out := make([]U, len(all))
	for i, item := range all {
		out[i] = convert(item)
	}
	return out
}

// Filter returns a new slice with the items that match, or nil if none does.
func Filter[T any](all []T, match func(T) bool) (out []T) {
	for _, item := range all {
		if match(item) {
			out = append(out, item)
		}
	}
	return out
}

// Find returns the first item that matches, or the zero value.
func Find[T any](all []T, match func(T) bool) (zero T) {
	if i := slices.IndexFunc(all, match); i >= 0 {
		return all[i]
	}
	return zero
}

// AppendNew appends each item that the list does not have yet.
func AppendNew[T comparable](list []T, items ...T) []T {
	for _, item := range items {
		if !slices.Contains(list, item) {
			list = append(list, item)
		}
	}
	return list
}
