package registry

import (
	"iter"
	"slices"
)

// multimap holds a set of values for each key, compactly if most keys have one. The zero value is empty.
type multimap[K, V comparable] struct {
	first map[K]V   // one value of every key
	rest  map[K][]V // the further values, only for keys that have some
}

func (m *multimap[K, V]) add(key K, v V) {
	if m.first == nil {
		m.first = map[K]V{}
		m.rest = map[K][]V{}
	}
	if first, ok := m.first[key]; !ok {
		m.first[key] = v
	} else if first != v && !slices.Contains(m.rest[key], v) {
		m.rest[key] = append(m.rest[key], v)
	}
}

func (m *multimap[K, V]) remove(key K, v V) {
	first, ok := m.first[key]
	rest := m.rest[key]
	switch i := slices.Index(rest, v); {
	case i >= 0: // v is among the further values
		rest = slices.Delete(rest, i, i+1)
	case !ok || first != v: // the key does not have v
		return
	case len(rest) == 0: // v is the only value
		delete(m.first, key)
	default: // v is the first value; another takes its place
		m.first[key] = rest[len(rest)-1]
		rest = slices.Delete(rest, len(rest)-1, len(rest))
	}
	if len(rest) == 0 {
		delete(m.rest, key)
	} else {
		m.rest[key] = rest
	}
}

// of iterates over the values of a key, in no order.
func (m *multimap[K, V]) of(key K) iter.Seq[V] {
	return func(yield func(V) bool) {
		if first, ok := m.first[key]; !ok || !yield(first) {
			return
		}
		for _, v := range m.rest[key] {
			if !yield(v) {
				return
			}
		}
	}
}
