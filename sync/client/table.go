package client

import (
	"encoding/json"
	"sync/atomic"
)

// A table holds the last good resources of one type: NamingTable, PolicyTable and Federation are tables. Its contents
// stay in effect until a server sends valid replacements, across outages and, through a tableFile, across restarts.

// tableFile is the cache file of a table. It tracks whether the table has unsaved changes.
type tableFile struct {
	CacheFile
	dirty atomic.Bool // set by the table, under the same lock as the change
}

// flush writes the JSON of what snapshot returns, if there are unsaved changes. It returns false if the write failed;
// the changes then stay in effect in memory, and the next flush tries again. Calls must not overlap.
func (f *tableFile) flush(snapshot func() (any, error)) bool {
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
