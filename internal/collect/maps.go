package collect

// Put sets a key of a map that may be nil. As with append, the caller must store the result.
func Put[M ~map[K]V, K comparable, V any](m M, key K, value V) M {
	if m == nil {
		m = M{}
	}
	m[key] = value
	return m
}

// DeleteFrom deletes a key from the map all[group], and that map once it is empty.
func DeleteFrom[G, K comparable, V any](all map[G]map[K]V, group G, key K) {
	delete(all[group], key)
	if len(all[group]) == 0 {
		delete(all, group)
	}
}

// AddCount adds n to a count, deletes the key if the sum is zero, and returns the sum. The map must not be nil.
func AddCount[K comparable, N ~int | ~int64](counts map[K]N, key K, n N) N {
	sum := counts[key] + n
	counts[key] = sum
	if sum == 0 {
		delete(counts, key)
	}
	return sum
}
