package policyserver

import (
	"crypto/sha256"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/policy/manifests"
)

// A Watcher reads sources. A source is a plain file, or the kustomize directories of one configured path. It yields one
// or more parts, which are the texts that are passed to FilesConfig.Take.

// rereadEvery is how often an apparently unchanged file is reread, because some file systems have coarse timestamps.
const rereadEvery = 30 * time.Second

// FilesConfig configures a Watcher.
type FilesConfig struct {
	// Paths are files, and directories that are searched with manifests.List.
	Paths []string
	// Take receives a file's contents, after any kustomization. If it fails, the file's previous contents stay in effect.
	Take func(file string, data []byte) error
	// Gone is called when a loaded file has left its directory.
	Gone   func(file string)
	Logger *slog.Logger
}

// Watcher reports new, changed and removed files. It polls, which also sees Kubernetes' symlink swaps. An unreadable or
// rejected file does not count as removed: its last contents stay in effect, and Failures reports it.
type Watcher struct {
	config  FilesConfig
	polling sync.Mutex // held while files are read and reported

	mu       sync.Mutex // guards what follows
	files    map[string]*file
	failures map[string]*loadFailure // by path
	synced   bool                    // every file was loaded in one poll

	warnings map[string]fileWarnings // by the name that Take got, or that of a build
}

// file is a file that has been read, or the kustomize directories of one path.
type file struct {
	path    string                 // the entry of FilesConfig.Paths that leads to it
	listed  []string               // see manifests.Source.Listed
	inputs  map[string]fingerprint // the files that the last read used
	read    time.Time              // when it was last read
	parts   map[string]part        // by the name that Take got
	size    int64
	taken   bool  // all its parts were accepted at least once
	refused error // the error of the last read, or nil
}

// part is a text that was passed to Take.
type part struct {
	sum     [sha256.Size]byte
	taken   bool  // Take has accepted some version of it
	refused error // Take's error for the version with this sum
}

// listedSource is a source and the configured path that leads to it.
type listedSource struct {
	manifests.Source
	path string
}

// fingerprint changes with most changes of a file.
type fingerprint struct {
	inode, device uint64
	size          int64
	modified      time.Time
	mode          os.FileMode
}

type loadFailure struct {
	why   string
	since time.Time
}

// NewWatcher returns a watcher that has read nothing yet.
func NewWatcher(c FilesConfig) *Watcher {
	return &Watcher{
		config: c, files: map[string]*file{}, failures: map[string]*loadFailure{}, warnings: map[string]fileWarnings{},
	}
}

// Synced reports whether every file has been loaded once.
func (w *Watcher) Synced() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.synced
}

// Failures returns the errors of the files that have failed to load for at least minAge.
func (w *Watcher) Failures(minAge time.Duration) (all []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, path := range slices.Sorted(maps.Keys(w.failures)) {
		if t := w.failures[path]; time.Since(t.since) >= minAge {
			all = append(all, t.why)
		}
	}
	return all
}

// Poll polls once, and reports whether it passed on any change.
func (w *Watcher) Poll() (changed bool) {
	w.polling.Lock()
	defer w.polling.Unlock()
	sources, failedPaths := w.list()
	var bytes int64 // the size of all sources that stay loaded
	for name, f := range w.files {
		if _, exists := sources[name]; exists || failedPaths[f.path] {
			bytes += f.size
		}
	}
	synced := len(failedPaths) == 0
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		f := w.files[name]
		if f == nil {
			f = &file{path: sources[name].path, parts: map[string]part{}}
		}
		before := f.size
		updated, err := w.read(sources[name].Source, f, manifests.MaxBytes-bytes+before)
		bytes += f.size - before
		changed = changed || updated
		w.record(name, err)
		synced = synced && f.taken
		if err != nil && sources[name].Builds() {
			failedPaths[f.path] = true // a new kustomization replaces the plain files only once it builds
		}
		w.mu.Lock()
		w.files[name] = f
		w.mu.Unlock()
	}
	for name, f := range w.files {
		if _, exists := sources[name]; !exists && !failedPaths[f.path] {
			changed = w.forget(name, f) || changed
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.synced = w.synced || synced
	return changed
}

// list returns the existing sources by name, and the paths that could not be listed.
func (w *Watcher) list() (sources map[string]listedSource, failedPaths map[string]bool) {
	sources = map[string]listedSource{}
	failedPaths = map[string]bool{}
	count := 0
	for _, path := range w.config.Paths {
		all, err := manifests.List(path)
		if err == nil {
			count, err = manifests.Count(count, path, all)
		}
		if err != nil || len(all) != 1 || all[0].Name != path { // for a plain file, Poll records the result of reading it
			w.record(path, err)
		}
		if err != nil {
			failedPaths[path] = true
			continue
		}
		for _, s := range all {
			if _, twice := sources[s.Name]; !twice {
				sources[s.Name] = listedSource{s, path}
			}
		}
	}
	return sources, failedPaths
}

// read reads a source that may have changed, and passes on the parts that have. room is the most bytes that the source
// may have.
func (w *Watcher) read(s manifests.Source, f *file, room int64) (changed bool, err error) {
	if time.Since(f.read) < rereadEvery && slices.Equal(f.listed, s.Listed()) && unchanged(f.inputs) {
		return false, f.refused
	}
	f.listed = s.Listed()
	f.inputs = map[string]fingerprint{}
	f.read = time.Now()
	c, err := s.Read(room, func(name string) { f.inputs[name] = fingerprintOf(name) })
	f.refused = err
	if err != nil {
		return false, err
	}
	if s.Builds() {
		var skipped fileWarnings
		for _, message := range c.Skipped {
			skipped.add(message, true)
		}
		w.warn(s.Name, skipped)
	}
	f.size = c.Size
	before := f.parts
	f.parts = map[string]part{}
	for _, one := range c.Files {
		p := before[one.Name]
		if sum := sha256.Sum256(one.Data); sum != p.sum {
			p.sum = sum
			p.refused = w.config.Take(one.Name, one.Data)
			p.taken = p.taken || p.refused == nil
			changed = changed || p.refused == nil
		}
		f.parts[one.Name] = p
		f.refused = errors.Join(f.refused, p.refused)
		delete(before, one.Name)
	}
	f.taken = f.taken || f.refused == nil
	return w.drop(before) || changed, f.refused
}

func unchanged(inputs map[string]fingerprint) bool {
	for name, was := range inputs {
		if fingerprintOf(name) != was {
			return false
		}
	}
	return true
}

// fingerprintOf returns a file's fingerprint, which is zero if it does not exist.
func fingerprintOf(name string) fingerprint {
	info, err := os.Stat(name)
	if err != nil {
		return fingerprint{}
	}
	p := fingerprint{size: info.Size(), modified: info.ModTime(), mode: info.Mode()}
	if s, ok := sys.IDOf(info); ok {
		p.inode = s.Inode
		p.device = s.Device
	}
	return p
}

// record records the error of a path, and logs changes.
func (w *Watcher) record(path string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch previous := w.failures[path]; {
	case err == nil && previous != nil:
		delete(w.failures, path)
		w.config.Logger.Info("policy file is readable again", "file", path)
		return
	case err == nil || (previous != nil && previous.why == err.Error()):
		return
	case previous == nil:
		w.failures[path] = &loadFailure{err.Error(), time.Now()}
	default:
		previous.why = err.Error()
	}
	w.config.Logger.Warn(w.failureMessage(path), "file", path, "reason", err.Error())
}

// failureMessage describes the effect of a path that fails to load. The caller holds the lock.
func (w *Watcher) failureMessage(path string) string {
	for name, f := range w.files {
		if (name == path || f.path == path) && f.taken {
			return "cannot load policy file; its last good version stays in effect"
		}
	}
	if w.synced {
		return "cannot load policy file; ignoring it"
	}
	return "cannot load policy file at startup; no policy file takes effect until it is fixed or removed"
}

// forget removes a source, and reports whether it passed on any change.
func (w *Watcher) forget(name string, f *file) bool {
	w.mu.Lock()
	delete(w.files, name)
	delete(w.failures, name)
	delete(w.warnings, name)
	w.mu.Unlock()
	return w.drop(f.parts)
}

// drop reports parts as gone. If another source has a part of the same name, as when a kustomization is added to a
// directory, that one is passed on again instead.
func (w *Watcher) drop(parts map[string]part) (changed bool) {
	for name, p := range parts {
		if p.taken && !w.reclaim(name) {
			w.config.Gone(name)
			w.mu.Lock()
			delete(w.warnings, name)
			w.mu.Unlock()
		}
		changed = changed || p.taken
	}
	return changed
}

// reclaim makes the next poll pass on the part of this name again, and reports whether any source has one.
func (w *Watcher) reclaim(name string) (has bool) {
	for _, f := range w.files {
		if _, ok := f.parts[name]; ok {
			f.parts[name] = part{taken: true}
			f.read = time.Time{}
			has = true
		}
	}
	return has
}
