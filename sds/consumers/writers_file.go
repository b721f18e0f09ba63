package consumers

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/sys"
)

// writersFile stores the writers' directories, the followers and the dead writers. They have a file of their own, so
// that the table, which is decoded strictly, keeps its format. If that file is lost, rotations wait longer for writers,
// Java programs and followers are unknown until they reconnect, and dead writers are forgotten.
type writersFile struct {
	path   string
	logger *slog.Logger
	saved  []byte // the content, as last stored
}

// writerEntry is one consumer, follower or dead writer in the writers' file. Only a consumer has a directory.
type writerEntry struct {
	directory
	Verifier string     `json:"verifier,omitempty"`
	Follower follower   `json:"follower,omitzero"`
	Dead     DeadWriter `json:"dead,omitzero"`
}

// writerKey names a row in the writers' file.
func (r *row) writerKey() string { return fmt.Sprintf("%s/%d/%d/%d", r.Boot, r.UID, r.PID, r.Start) }

// encodeWriters returns the content of the writers' file, or nil if it has no entries.
func encodeWriters(rows []*consumer, followers map[string]follower, dead map[string]DeadWriter) []byte {
	all := map[string]writerEntry{}
	for _, c := range rows {
		if verifier := c.storedVerifier(); c.dir.Path != "" || verifier != "" {
			all[c.writerKey()] = writerEntry{directory: c.dir, Verifier: verifier}
		}
	}
	for key, f := range followers {
		all[key] = writerEntry{Follower: f}
	}
	for key, w := range dead {
		all[key] = writerEntry{Dead: w}
	}
	if len(all) == 0 {
		return nil
	}
	data, _ := json.Marshal(all) // only strings, numbers and present times
	return data
}

// save stores the result of encodeWriters if it has changed. Only one write runs at a time.
func (f *writersFile) save(data []byte) {
	if bytes.Equal(data, f.saved) {
		return
	}
	err := durable.Bounded(f.path, func() error {
		if data != nil {
			return durable.Replace(f.path, data, 0o600)
		}
		return sys.IgnoreMissing(durable.RemoveFile(f.path))
	})
	if err != nil {
		f.logger.Warn("cannot store the directories of file writers; after a restart, rotations wait for replaced ones",
			"file", f.path, "reason", err.Error())
		f.saved = []byte("unknown") // the change may yet succeed
		return
	}
	f.saved = data
}

// load gives the loaded rows their directories and programs, and returns the followers and the dead writers.
func (f *writersFile) load(rows []*consumer) (followers map[string]follower, dead map[string]DeadWriter) {
	var all map[string]writerEntry
	data, err := readFile(f.path)
	if err == nil {
		err = json.Unmarshal(data, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.logger.Warn("cannot read the directories of file writers; rotations wait until their SVIDs expire",
			"file", f.path, "reason", err.Error())
		return nil, nil
	}
	f.saved = data
	for key, entry := range all {
		if entry.Follower.Boot != "" {
			followers = collect.Put(followers, key, entry.Follower)
		} else if entry.Dead.Key == key {
			dead = collect.Put(dead, key, entry.Dead)
		}
	}
	for _, c := range rows {
		entry := all[c.writerKey()]
		c.verifier = entry.Verifier
		c.dir = entry.directory
		c.dir.Path = shownPath(c.dir.Path)
	}
	return followers, dead
}
