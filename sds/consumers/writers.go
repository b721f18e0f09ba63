package consumers

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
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
		t.modified()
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
	release := func(c *consumer) bool {
		if !writer.replaces(c) {
			return false
		}
		c.replaced = time.Now() // see Leave
		return len(c.streams) == 0
	}
	if t.rows.remove(release) {
		t.modified()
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
