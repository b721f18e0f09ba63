package notify

import (
	"maps"
	"sync"
)

// Table is a map from strings to values, whose changes any number of readers can follow with Since. The zero value is
// ready. It is "not known" until the first Apply, which lets readers tell an empty table from one that is not loaded
// yet. It is safe for concurrent use. Values must not be changed once they are in it.
type Table[V any] struct {
	changed Signal

	mu     sync.RWMutex // guards the rest
	known  bool
	values map[string]V
	log    []string // the keys of the latest changes; each adds one to the version
	first  uint64   // the version before log[0]
}

// Update is what a reader has missed.
type Update[V any] struct {
	// Version is the argument of the next call of Since. It is 0 while the table is not known, and the rest is empty.
	Version uint64
	// Full marks an update whose Put is the whole table: the reader drops all other keys.
	Full    bool
	Put     map[string]V
	Removed []string
}

// Apply changes the table atomically, and makes it known.
func (t *Table[V]) Apply(put map[string]V, removed []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.known { // every reader starts with the whole table, so nothing is logged
		t.known = true
		t.values = map[string]V{}
		t.first = 1
		maps.Copy(t.values, put)
		t.changed.Notify()
		return
	}
	if len(put)+len(removed) == 0 {
		return
	}
	for _, key := range removed {
		delete(t.values, key)
	}
	t.log = append(t.log, removed...)
	for key, v := range put {
		t.values[key] = v
		t.log = append(t.log, key)
	}
	// Trim the log. A reader that has missed more changes than the table has keys gets the whole table instead.
	if keep := len(t.values) + 64; len(t.log) > 2*keep {
		t.first += uint64(len(t.log) - keep)
		t.log = append([]string(nil), t.log[len(t.log)-keep:]...)
	}
	t.changed.Notify()
}

// Get returns one value.
func (t *Table[V]) Get(key string) (v V, ok bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	v, ok = t.values[key]
	return v, ok
}

// Changed returns a channel that is closed at the next change.
func (t *Table[V]) Changed() <-chan struct{} { return t.changed.Next() }

// Since returns the changes after a version, 0 for everything, and a channel that is closed at the next change.
func (t *Table[V]) Since(version uint64) (Update[V], <-chan struct{}) {
	return t.SinceWhere(version, func(string) bool { return true })
}

// SinceWhere returns what Since does, but only for the keys that wanted accepts. wanted must not call the table.
func (t *Table[V]) SinceWhere(version uint64, wanted func(key string) bool) (Update[V], <-chan struct{}) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if !t.known {
		return Update[V]{}, t.changed.Next()
	}
	u := Update[V]{Version: t.first + uint64(len(t.log)), Full: version < t.first, Put: map[string]V{}}
	if u.Full {
		for key, v := range t.values {
			if wanted(key) {
				u.Put[key] = v
			}
		}
		return u, t.changed.Next()
	}
	gone := map[string]bool{}
	for _, key := range t.log[version-t.first:] {
		if !wanted(key) {
			continue
		}
		if v, ok := t.values[key]; ok {
			u.Put[key] = v
		} else if !gone[key] {
			gone[key] = true
			u.Removed = append(u.Removed, key)
		}
	}
	return u, t.changed.Next()
}
