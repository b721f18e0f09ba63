package podwatch

import (
	"crypto/sha256"
	"maps"
	"sync"
	"weak"
)

// sharedValues lets records share equal values. It holds them weakly, so a value is freed with the last record that
// uses it.
type sharedValues[T any] struct {
	mu      sync.Mutex // guards the rest
	known   map[[sha256.Size]byte]weak.Pointer[T]
	sweepAt int // the size of known at which the freed values are removed
}

// get returns the value with this hash, and creates it if no record has it.
func (s *sharedValues[T]) get(key [sha256.Size]byte, create func() *T) *T {
	s.mu.Lock()
	defer s.mu.Unlock()
	if same := s.known[key].Value(); same != nil {
		return same
	}
	if s.known == nil {
		s.known = map[[sha256.Size]byte]weak.Pointer[T]{}
	} else if len(s.known) >= s.sweepAt {
		maps.DeleteFunc(s.known, func(_ [sha256.Size]byte, p weak.Pointer[T]) bool { return p.Value() == nil })
		s.sweepAt = 2*len(s.known) + 64
	}
	kept := create()
	s.known[key] = weak.Make(kept)
	return kept
}
