package consumers

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/text"
)

// A process that writes its SVID to a directory stands for the program that reads the files, so it counts after it has
// exited. It stops counting when a later writer has replaced the files and reloaded the program.

const (
	maxShownPath = 100 // bytes of a directory's path
	// closeTime is how long the stream of a replaced writer may take to close. A writer whose stream stays open for
	// longer is still running, so its directory was not the same after all.
	closeTime = 10 * time.Second
)

// directory identifies the directory of a writer. A path alone does not, because containers have their own file
// systems.
type directory struct {
	Path string `json:"path"` // for display
	// ByInode is a hash of the path and the directory's inode. It matches across units, shells and containers.
	ByInode string `json:"byInode,omitempty"`
	// ByCgroup is a hash of the path and the writer's cgroup. It matches if the directory was created again, as under
	// /run after a reboot.
	ByCgroup string `json:"byCgroup,omitempty"`
	// Volume is set if the CSI driver writes it. Its pod and its path then identify it.
	Volume bool `json:"volume,omitempty"`

	program
}

// same reports whether two writers have the same directory.
func (d directory) same(o directory) bool {
	if d.Volume {
		return d.Path == o.Path
	}
	return (d.ByInode != "" && d.ByInode == o.ByInode) || (d.ByCgroup != "" && d.ByCgroup == o.ByCgroup)
}

// volumeName returns the name in the kubelet's path, which ends in NAME/mount.
func (d directory) volumeName() string { return path.Base(path.Dir(d.Path)) }

// ServesVolume records that the stream is the CSI driver's, for a volume.
func (s *Stream) ServesVolume() {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.of.dir.Volume = true
}

// pathKey returns a hash of a path within a scope, or "" if the scope is unknown.
func pathKey(scope, path string) string {
	if scope == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(scope + "\x00" + path))
	return hex.EncodeToString(sum[:16])
}

// shownPath returns the end of a path, without control characters.
func shownPath(path string) string {
	path = text.ReplaceUnprintable(path, '?')
	if len(path) > maxShownPath {
		path = "..." + strings.ToValidUTF8(path[len(path)-maxShownPath+len("..."):], "")
	}
	return path
}

// WritesTo records the directory to which the stream's process writes its SVID.
func (s *Stream) WritesTo(d delivery.Directory) {
	cgroup, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", s.of.PID)) // empty if the process is not visible
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	dir := s.of.dir
	dir.Path = shownPath(d.Path)
	dir.ByInode = pathKey(d.ID, d.Path)
	dir.ByCgroup = pathKey(string(cgroup), d.Path)
	if s.of.dir != dir {
		s.of.dir = dir
		t.dirty = true
		t.signal()
	}
}

// Wrote records that the stream's process has written its directory and reloaded the program. That releases the other
// writers of the directory.
func (s *Stream) Wrote() {
	t := s.table
	writer := s.of
	t.mu.Lock()
	defer t.mu.Unlock()
	if writer.dir.Path == "" {
		return
	}
	writer.replaced = time.Time{}
	before := t.count()
	release := func(c *consumer) bool {
		if !writer.replaces(c) {
			return false
		}
		c.replaced = time.Now() // see Leave
		return len(c.streams) == 0
	}
	t.gone = slices.DeleteFunc(t.gone, release)
	maps.DeleteFunc(t.live, func(_ Process, c *consumer) bool { return release(c) })
	if t.count() != before {
		t.dirty = true
		t.signal()
	}
}

// replaces reports whether c takes the place of another writer. The directory is self-reported, so c must also be the
// same workload: it has the same user and pod, and was given every identity that the other one has.
func (c *consumer) replaces(o *consumer) bool {
	if c == o || !c.dir.same(o.dir) || c.UID != o.UID || c.PodUID != o.PodUID {
		return false
	}
	return !slices.ContainsFunc(o.SVIDs, func(had handed) bool {
		return !slices.ContainsFunc(c.SVIDs, func(h handed) bool { return pathOf(h.Name) == pathOf(had.Name) })
	})
}

// pathOf returns the path of the SPIFFE ID in a resource name. A migration does not change it.
func pathOf(name string) string {
	_, id, ok := strings.Cut(name, "spiffe://")
	if !ok {
		return name
	}
	_, path, _ := strings.Cut(id, "/")
	return path
}

// wasReplaced reports whether another writer took over the directory just before this one's stream closed.
func (c *consumer) wasReplaced() bool {
	return !c.replaced.IsZero() && time.Since(c.replaced) < closeTime
}

// The directories have a file of their own, so that the table, which is decoded strictly, keeps its format. If that
// file is lost, rotations wait longer for writers, and Java programs and followers are unknown until they reconnect.

// writerEntry is one consumer or follower in the writers' file. Only a writer has a directory.
type writerEntry struct {
	directory
	Verifier string   `json:"verifier,omitempty"`
	Follower follower `json:"follower,omitzero"`
}

func (t *Table) writersFile() string { return t.file + ".writers" }

// writerKey names a row in the writers' file.
func (r *row) writerKey() string { return fmt.Sprintf("%s/%d/%d/%d", r.Boot, r.UID, r.PID, r.Start) }

// encodeWriters returns the content of the writers' file, or nil if it has no entries. mu is held.
func (t *Table) encodeWriters() []byte {
	all := map[string]writerEntry{}
	for _, c := range t.rows() {
		if verifier := c.storedVerifier(); c.dir.Path != "" || verifier != "" {
			all[c.writerKey()] = writerEntry{directory: c.dir, Verifier: verifier}
		}
	}
	for key, f := range t.followers {
		all[key] = writerEntry{Follower: f}
	}
	if len(all) == 0 {
		return nil
	}
	data, _ := json.Marshal(all) // only strings
	return data
}

// saveWriters stores the result of encodeWriters if it has changed. Only one write runs at a time.
func (t *Table) saveWriters(data []byte) {
	if bytes.Equal(data, t.savedWriters) {
		return
	}
	err := durable.Bounded(t.writersFile(), func() error {
		if data != nil {
			return durable.Replace(t.writersFile(), data, 0o600)
		}
		return sys.IgnoreMissing(durable.RemoveFile(t.writersFile()))
	})
	if err != nil {
		t.logger.Warn("cannot store the directories of file writers; after a restart, rotations wait for replaced ones",
			"file", t.writersFile(), "reason", err.Error())
		t.savedWriters = []byte("unknown") // the change may yet succeed
		return
	}
	t.savedWriters = data
}

// loadWriters gives the loaded rows their directories and programs.
func (t *Table) loadWriters() {
	var all map[string]writerEntry
	data, err := readFile(t.writersFile())
	if err == nil {
		err = json.Unmarshal(data, &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.logger.Warn("cannot read the directories of file writers; rotations wait until their SVIDs expire",
			"file", t.writersFile(), "reason", err.Error())
		return
	}
	t.savedWriters = data
	for key, entry := range all {
		if entry.Follower.Boot != "" {
			t.followers[key] = entry.Follower
		}
	}
	for _, c := range t.rows() {
		entry := all[c.writerKey()]
		c.verifier = entry.Verifier
		c.dir = entry.directory
		c.dir.Path = shownPath(c.dir.Path)
	}
}
