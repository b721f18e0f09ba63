package collect

import (
	"cmp"
	"slices"
)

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

// TryMap is like Map for a conversion that can fail. It stops at the first error.
func TryMap[T, U any](all []T, convert func(T) (U, error)) (out []U, _ error) {
	for _, item := range all {
		converted, err := convert(item)
		if err != nil {
			return nil, err
		}
		out = append(out, converted)
	}
	return out, nil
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

// FindPointer returns the address of the first item that matches, or nil. It copies no item.
func FindPointer[T any](all []T, match func(*T) bool) *T {
	for i := range all {
		if match(&all[i]) {
			return &all[i]
		}
	}
	return nil
}

// OrZero returns the list or, if it is empty, a list with one zero value. It is for looping over alternatives, where an
// empty list means "any".
func OrZero[S ~[]T, T any](all S) S {
	if len(all) == 0 {
		return make(S, 1)
	}
	return all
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

// Distinct sorts items in place, and removes the duplicates.
func Distinct[T cmp.Ordered](all []T) []T {
	slices.Sort(all)
	return slices.Compact(all)
}

// Count returns how many items match.
func Count[T any](all []T, match func(T) bool) (n int) {
	for _, item := range all {
		if match(item) {
			n++
		}
	}
	return n
}

// Sum adds up the size of each item.
func Sum[T any, N ~int | ~uint64](all []T, size func(T) N) (total N) {
	for _, item := range all {
		total += size(item)
	}
	return total
}

// Set returns the set of the items' keys. It is never nil.
func Set[T any, K comparable](all []T, key func(T) K) map[K]bool {
	set := make(map[K]bool, len(all))
	for _, item := range all {
		set[key(item)] = true
	}
	return set
}

// Index returns the items by their keys. Of those with the same key, it has the last. It is never nil.
func Index[T any, K comparable](all []T, key func(T) K) map[K]T {
	index := make(map[K]T, len(all))
	for _, item := range all {
		index[key(item)] = item
	}
	return index
}
