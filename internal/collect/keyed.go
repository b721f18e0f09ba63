package collect

import (
	"hash/maphash"
	"iter"
	"math/bits"
)

// This file indexes records by a key that they contain, in about 13 bytes for each record. A Go map stores the key
// again, and takes three to four times as much.

// Keyed is a hash table with linear probing. Like a map, it is not safe for concurrent use, and nil reads as empty. The
// key of a record must not change while it is in a Keyed.
type Keyed[K comparable, T any] struct {
	key   func(*T) K
	seed  maphash.Seed
	slots []*T // at most three quarters are in use
	n     int
}

// NewKeyed returns an empty Keyed.
func NewKeyed[K comparable, T any](key func(*T) K) *Keyed[K, T] {
	return &Keyed[K, T]{key: key, seed: maphash.MakeSeed()}
}

// Len returns the number of records.
func (s *Keyed[K, T]) Len() int {
	if s == nil {
		return 0
	}
	return s.n
}

// Get returns the record of a key, or nil.
func (s *Keyed[K, T]) Get(key K) *T {
	if s.Len() == 0 {
		return nil
	}
	return s.slots[s.find(key)]
}

// Put adds a record, and returns the one that it replaces, or nil.
func (s *Keyed[K, T]) Put(record *T) (old *T) {
	if 4*(s.n+1) > 3*len(s.slots) {
		s.grow()
	}
	i := s.find(s.key(record))
	old = s.slots[i]
	s.slots[i] = record
	if old == nil {
		s.n++
	}
	return old
}

// Delete removes the record of a key, if there is one.
func (s *Keyed[K, T]) Delete(key K) {
	if s.Len() == 0 {
		return
	}
	gap := s.find(key)
	if s.slots[gap] == nil {
		return
	}
	// A search ends at the first empty slot, so the gap would hide later records. Move each record whose search would
	// pass the gap into it.
	for i := s.next(gap); s.slots[i] != nil; i = s.next(i) {
		if s.distance(s.home(s.key(s.slots[i])), i) >= s.distance(gap, i) {
			s.slots[gap] = s.slots[i]
			gap = i
		}
	}
	s.slots[gap] = nil
	s.n--
}

// All iterates over the records, in no order. Unlike a map, the Keyed must not change meanwhile.
func (s *Keyed[K, T]) All() iter.Seq[*T] {
	return func(yield func(*T) bool) {
		if s == nil {
			return
		}
		for _, record := range s.slots {
			if record != nil && !yield(record) {
				return
			}
		}
	}
}

// find returns the slot of a key, or the empty one where it belongs.
func (s *Keyed[K, T]) find(key K) int {
	i := s.home(key)
	for s.slots[i] != nil && s.key(s.slots[i]) != key {
		i = s.next(i)
	}
	return i
}

// home returns the slot where the search for a key starts.
func (s *Keyed[K, T]) home(key K) int {
	// The high half of the product is in [0, len(s.slots)), and needs no division.
	i, _ := bits.Mul64(maphash.Comparable(s.seed, key), uint64(len(s.slots)))
	return int(i)
}

func (s *Keyed[K, T]) next(i int) int {
	if i+1 == len(s.slots) {
		return 0
	}
	return i + 1
}

// distance returns the number of steps from one slot to another, wrapping around at the end.
func (s *Keyed[K, T]) distance(from, to int) int { return (to - from + len(s.slots)) % len(s.slots) }

func (s *Keyed[K, T]) grow() {
	old := s.slots
	s.slots = make([]*T, max(8, len(old)+len(old)/2))
	for _, record := range old {
		if record != nil {
			s.slots[s.find(s.key(record))] = record
		}
	}
}
