package client

import (
	"encoding/json"
	"sync/atomic"
)

// A table holds the last good resources of one type: NamingTable and Federation are tables. Its contents
// stay in effect until a server sends valid replacements, across outages and, through a TableFile, across restarts.

// TableFile is the cache file of a table. It tracks whether the table has unsaved changes.
type TableFile struct {
	CacheFile
	dirty atomic.Bool
}

// MarkDirty records that the table has unsaved changes. Call it under the same lock as the change.
func (f *TableFile) MarkDirty() { f.dirty.Store(true) }

// Flush writes the JSON of what snapshot returns, if there are unsaved changes. It returns false if the write failed;
// the changes then stay in effect in memory, and the next Flush tries again. Calls must not overlap.
func (f *TableFile) Flush(snapshot func() (any, error)) bool {
	if !f.dirty.Swap(false) {
		return true
	}
	saved := f.Write(func() ([]byte, error) {
		content, err := snapshot()
		if err != nil {
			return nil, err
		}
		return json.Marshal(content)
	})
	if !saved {
		f.dirty.Store(true)
	}
	return saved
}
