package podwatch

import (
	"hash/maphash"
	"sync/atomic"
)

// maxInterned is the length of the longest string that is interned, which bounds what the table holds on to.
const maxInterned = 128

// interned is a cache of strings, with one slot for each hash. A collision replaces the earlier string, which only
// costs a copy.
var (
	interned [1 << 15]atomic.Pointer[string]
	seed     = maphash.MakeSeed()
)

// Intern returns a string equal to s, which usually shares its bytes with earlier results. It is for the names that
// many objects repeat, such as those of nodes and labels.
func Intern(s string) string {
	if s == "" || len(s) > maxInterned {
		return s
	}
	slot := &interned[maphash.String(seed, s)%uint64(len(interned))]
	if known := slot.Load(); known != nil && *known == s {
		return *known
	}
	slot.Store(new(s))
	return s
}

// InternEntries returns a copy of labels or annotations with interned strings, or nil if there are none.
func InternEntries(all map[string]string) map[string]string {
	if len(all) == 0 {
		return nil
	}
	out := make(map[string]string, len(all))
	for key, value := range all {
		out[Intern(key)] = Intern(value)
	}
	return out
}
