// Package durabletest injects disk faults into tests. It can fail any one step of package durable, in each way in which
// a disk fails. It can also rebuild the files that a crash of the process or of the machine would leave after any step.
//
// Only tests may use it. Its model of a disk is the worst that POSIX allows: data that was not synced may be present,
// missing, partly present or zeros, independently for each file and each directory.
package durabletest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
)

// Mode is a way to fail.
type Mode string

// The ways to fail. After all but Crash the process goes on, and later steps succeed.
const (
	Fail     Mode = "fail"                // nothing was done
	FailDone Mode = "fail, but persisted" // it was done, though an error came back
	Torn     Mode = "torn"                // half of a write was done
	Full     Mode = "disk full"           // half of a write was done, and the error is ENOSPC
	Crash    Mode = "crash"               // the process ends before the step; no later step is done
)

// Modes lists every Mode.
var Modes = []Mode{Fail, FailDone, Torn, Full, Crash}

// ErrInjected is wrapped by every injected error, except for that of the mode Full.
var ErrInjected = errors.New("made up by a test")

// Disk records the steps below a directory and fails one of them.
type Disk struct {
	dir string
	t   testing.TB

	mu     sync.Mutex // guards the fields below; held during a step
	n      int        // steps so far
	at     int        // the number of the step that fails; negative for none
	mode   Mode
	dead   bool              // the process has ended by a Crash
	failed durable.Step      // the step that failed
	base   map[string][]byte // files at the beginning; nil content for directories
	trace  []event           // the steps that were done, and the marks
}

// event is a step that was done, or a mark.
type event struct {
	step durable.Step
	mark any
}

// Watch starts to record the steps below a directory. The files that are already there count as durable.
func Watch(t testing.TB, dir string) *Disk {
	t.Helper()
	d := &Disk{dir: dir, t: t, at: -1}
	var err error
	d.base, err = read(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(durable.Inject(dir, d.around))
	return d
}

// FailAt makes step n fail. The first step after Watch has the number 0.
func (d *Disk) FailAt(n int, mode Mode) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.at = n
	d.mode = mode
}

// Steps returns the number of steps so far.
func (d *Disk) Steps() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.n
}

// Failed says which step failed, for messages.
func (d *Disk) Failed() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fmt.Sprintf("%s: %s %s", d.mode, d.failed.Kind, d.failed.Path)
}

// Dead reports whether the process has ended by a Crash.
func (d *Disk) Dead() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.dead
}

// Mark records a fact that holds from here on, such as that a caller was told of a success. A later crash has it in
// Left.Marks.
func (d *Disk) Mark(x any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.trace = append(d.trace, event{mark: x})
}

// around is the durable.Around hook. It counts the step, fails it if it is the chosen one, and records what was done.
func (d *Disk) around(s durable.Step, do func(n int) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dead {
		return fmt.Errorf("%w: the process has ended", ErrInjected)
	}
	n := d.n
	err := error(nil)
	most := -1 // how many bytes to write; negative for all
	d.n++
	writesHalf := d.mode == Torn || d.mode == Full
	if n == d.at && len(s.Data) == 0 && writesHalf {
		d.at = -1 // there is no data to cut, and the mode Fail covers a plain failure
	}
	if n == d.at {
		d.failed = s
		err = fmt.Errorf("%s %s: %w", s.Kind, s.Path, ErrInjected)
		most = 0
		switch d.mode {
		case Crash:
			d.dead = true
			return err
		case FailDone:
			most = -1
		case Full:
			err = fmt.Errorf("%s %s: %w", s.Kind, s.Path, unix.ENOSPC)
			most = len(s.Data) / 2
		case Torn:
			most = len(s.Data) / 2
		}
		if most == 0 {
			return err
		}
	}
	s.Data = slices.Clone(s.Data)
	if most >= 0 {
		s.Data = s.Data[:most]
	}
	// Skip real syncs, which would only take time: replay decides what is durable.
	if s.Kind != durable.Sync && s.Kind != durable.SyncDir {
		if err := do(most); err != nil {
			return err
		}
	}
	d.trace = append(d.trace, event{step: s})
	return err
}

// Copy returns a copy of the directory as it is now, including unsynced data. A test can start a new process on the
// copy, as if the running one had died.
func (d *Disk) Copy() string {
	d.t.Helper()
	files, err := read(d.dir)
	if err != nil {
		d.t.Fatal(err)
	}
	to := d.t.TempDir()
	left := &Disk{dir: d.dir, base: files}
	left.replay(nil, kindness{bytes: kept, names: all}).write(d.t, to)
	d.t.Cleanup(WithoutSyncs(to))
	return to
}

// WithoutSyncs skips the syncs below a directory, which makes tests faster, until remove is called.
func WithoutSyncs(dir string) (remove func()) {
	return durable.Inject(dir, func(s durable.Step, do func(n int) error) error {
		if s.Kind == durable.Sync || s.Kind == durable.SyncDir {
			return nil
		}
		return do(-1)
	})
}

// read returns the files below a directory, by their path; directories have nil content.
func read(dir string) (map[string][]byte, error) {
	files := map[string][]byte{}
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			files[path] = nil
			return err
		}
		data, err := os.ReadFile(path)
		files[path] = append([]byte{}, data...)
		return err
	})
	return files, err
}

// Left is what is left on the disk after a crash.
type Left struct {
	Dir   string // a directory with those files
	Marks []any  // the marks that were recorded before the crash
	name  string
}

// String says which crash it was.
func (l *Left) String() string { return l.name }

// Crashes calls each with the files that a crash would leave after every stride-th step so far. It simulates a crash of
// the process, which loses nothing that was written, and several crashes of the machine, some of them at random.
// machine tells the two apart. Crashes that leave the same files and marks are reported once.
func (d *Disk) Crashes(stride int, each func(machine bool, l *Left)) {
	d.mu.Lock()
	trace := slices.Clone(d.trace)
	d.mu.Unlock()
	base := d.t.TempDir()
	seen := map[string]bool{} // many crashes leave the same
	for at := 0; at <= len(trace); at += stride {
		if stride == 1 && at > 0 && trace[at-1].mark != nil {
			continue // the crash before this mark has covered it
		}
		end := at
		for end < len(trace) && trace[end].mark != nil { // marks right after the step hold too
			end++
		}
		var after durable.Step
		var marks []any
		for _, e := range trace[:end] {
			if e.mark != nil {
				marks = append(marks, e.mark)
			} else {
				after = e.step
			}
		}
		for _, k := range kindnesses(uint64(at)) {
			steps := slices.Clone(trace[:at])
			if k.midway {
				if at == 0 || steps[at-1].step.Kind != durable.Write {
					continue
				}
				steps[at-1].step.Data = after.Data[:len(after.Data)/2]
				marks = nil // an unfinished write has only the marks before it
				for _, e := range trace[:at] {
					if e.mark != nil {
						marks = append(marks, e.mark)
					}
				}
			}
			disk := d.replay(steps, k)
			state := fmt.Sprint(k.machine, len(marks), disk.sum())
			if seen[state] {
				continue
			}
			seen[state] = true
			dir := filepath.Join(base, "left")
			disk.write(d.t, dir)
			remove := WithoutSyncs(dir)
			each(k.machine, &Left{Dir: dir, Marks: marks, name: fmt.Sprintf("crash %d, after %s %s: %s", at, after.Kind, after.Path, k.name)})
			remove()
			if err := os.RemoveAll(dir); err != nil {
				d.t.Error(err)
			}
		}
	}
}

// kindness is one kind of crash. It says how much of the unsynced data survives.
type kindness struct {
	name    string
	machine bool                                     // the machine crashes, and not only the process
	midway  bool                                     // in the middle of the last write
	bytes   func(pending int) (kept int, zeros bool) // how many of a file's pending bytes survive, and as zeros?
	names   func(pending int) (kept int)             // how many of a directory's pending changes survive
}

// kept and lost are values of kindness.bytes. all and none are values of kindness.names.
func kept(n int) (int, bool) { return n, false }
func lost(int) (int, bool)   { return 0, false }
func all(n int) int          { return n }
func none(int) int           { return 0 }

// kindnesses returns the kinds of crash to try after one step: four fixed ones, and three that seed selects.
func kindnesses(seed uint64) []kindness {
	out := []kindness{
		{"the process ends", false, false, kept, all},
		{"the machine keeps what was synced", true, false, lost, none},
		{"the machine keeps names without content", true, false, lost, all},
		{"the process ends in the middle of it", false, true, kept, all}, // last: it has fewer marks
	}
	for i := range uint64(3) {
		rng := rand.New(rand.NewPCG(seed, i))
		out = append(out, kindness{fmt.Sprintf("the machine keeps by chance (%d)", i), true, false,
			func(n int) (int, bool) {
				switch rng.IntN(3) {
				case 0:
					return n, false
				case 1:
					return n, true
				}
				return rng.IntN(n + 1), false
			},
			func(n int) int { return rng.IntN(n + 1) },
		})
	}
	return out
}

// inode is a file or a directory in the model of a disk.
type inode struct {
	isDir   bool
	synced  []byte            // a file's content at its last sync
	pending []durable.Step    // a file's writes and truncations since then
	names   map[string]*inode // a directory's present entries
	durable map[string]*inode // its entries at its last sync
	changes []change          // its changes since then
}

// change is an atomic change of a directory's entries. A rename sets both remove and add.
type change struct {
	remove string
	add    string
	node   *inode
}

func directory() *inode {
	return &inode{isDir: true, names: map[string]*inode{}, durable: map[string]*inode{}}
}

// tree is the model of a disk, whose root is the directory dir.
type tree struct {
	dir  string
	root *inode
}

// at returns the inode at a path, or nil.
func (f *tree) at(path string) *inode {
	node := f.root
	rel, err := filepath.Rel(f.dir, path)
	if err != nil || rel == "." {
		return node
	}
	for name := range strings.SplitSeq(rel, string(filepath.Separator)) {
		if node == nil || !node.isDir {
			return nil
		}
		node = node.names[name]
	}
	return node
}

// change applies a change to the directory that contains path, and records it as unsynced.
func (f *tree) change(path string, c change) {
	up := f.at(filepath.Dir(path))
	if c.remove != "" {
		delete(up.names, c.remove)
	}
	if c.add != "" {
		up.names[c.add] = c.node
	}
	up.changes = append(up.changes, c)
}

// replay returns the disk after some steps and a crash.
func (d *Disk) replay(trace []event, k kindness) *tree {
	f := &tree{d.dir, directory()}
	for _, path := range slices.Sorted(maps.Keys(d.base)) {
		if path == d.dir {
			continue
		}
		node := &inode{synced: d.base[path]}
		if d.base[path] == nil {
			node = directory()
		}
		up := f.at(filepath.Dir(path))
		up.names[filepath.Base(path)] = node
		up.durable[filepath.Base(path)] = node
	}
	for _, e := range trace {
		if e.mark == nil {
			f.do(e.step)
		}
	}
	f.root.crash(k)
	return f
}

// do applies one step to the model.
func (f *tree) do(s durable.Step) {
	node := f.at(s.Path)
	base := filepath.Base(s.Path)
	switch s.Kind {
	case durable.Create:
		if node == nil {
			f.change(s.Path, change{add: base, node: &inode{}})
		}
	case durable.Mkdir:
		f.change(s.Path, change{add: base, node: directory()})
	case durable.Write, durable.Truncate:
		node.pending = append(node.pending, s)
	case durable.Sync:
		node.synced = node.content(math.MaxInt, false)
		node.pending = nil
	case durable.SyncDir:
		node.durable = maps.Clone(node.names)
		node.changes = nil
	case durable.Rename: // our renames stay in one directory
		f.change(s.To, change{remove: base, add: filepath.Base(s.To), node: node})
	case durable.Link:
		f.change(s.To, change{add: filepath.Base(s.To), node: node})
	case durable.Remove:
		f.change(s.Path, change{remove: base})
	}
}

// weight returns how much a step adds to a file's pending data: the bytes of a write, or 1 for a truncation.
func weight(s durable.Step) int {
	if s.Kind == durable.Truncate {
		return 1
	}
	return len(s.Data)
}

// content returns the file's content if its pending steps survive up to a total weight of most. With zeros, the
// surviving writes leave zeros instead of their data.
func (n *inode) content(most int, zeros bool) []byte {
	data := slices.Clone(n.synced)
	for _, s := range n.pending {
		w := weight(s)
		switch {
		case most <= 0:
			return data
		case s.Kind == durable.Truncate:
			data = data[:0]
		case zeros:
			data = append(data, make([]byte, min(most, w))...)
		default:
			data = append(data, s.Data[:min(most, w)]...)
		}
		most -= w
	}
	return data
}

// crash drops the unsynced data below n that does not survive a crash of the kind k.
func (n *inode) crash(k kindness) {
	if !n.isDir {
		pending := collect.Sum(n.pending, weight)
		n.synced = n.content(k.bytes(pending))
		return
	}
	names := n.durable
	kept := k.names(len(n.changes))
	for _, c := range n.changes[:kept] {
		delete(names, c.remove)
		if c.add != "" {
			names[c.add] = c.node
		}
	}
	n.names = names
	seen := map[*inode]bool{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if !seen[names[name]] {
			seen[names[name]] = true
			names[name].crash(k)
		}
	}
}

// sum returns a hash over all names and contents.
func (f *tree) sum() [sha256.Size]byte {
	h := sha256.New()
	var add func(n *inode, path string)
	add = func(n *inode, path string) {
		fmt.Fprintf(h, "%q %v %d ", path, n.isDir, len(n.synced))
		h.Write(n.synced)
		for _, name := range slices.Sorted(maps.Keys(n.names)) {
			add(n.names[name], filepath.Join(path, name))
		}
	}
	add(f.root, "")
	return [sha256.Size]byte(h.Sum(nil))
}

// write writes the disk into a directory.
func (f *tree) write(t testing.TB, to string) {
	t.Helper()
	var put func(n *inode, path string) error
	put = func(n *inode, path string) error {
		if !n.isDir {
			return os.WriteFile(path, n.synced, 0o600)
		}
		err := os.MkdirAll(path, 0o700)
		for name, x := range n.names {
			err = errors.Join(err, put(x, filepath.Join(path, name)))
		}
		return err
	}
	if err := put(f.root, to); err != nil {
		t.Fatal(err)
	}
}
