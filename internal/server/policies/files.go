package policies

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

const (
	pollEvery = time.Second
	// rereadEvery is how often an apparently unchanged file is reread, because some file systems have coarse
	// timestamps.
	rereadEvery = 30 * time.Second
	maxFile     = 8 << 20
	maxFiles    = yamldoc.MaxFiles // over all paths
	maxBytes    = 64 << 20         // over all files
)

// FilesConfig configures a Watcher.
type FilesConfig struct {
	// Paths are files, and directories that are searched with yamldoc.Files.
	Paths []string
	// Take receives a file's contents. If it fails, the file's previous contents stay in effect.
	Take func(file string, data []byte) error
	// Gone is called when a loaded file has left its directory.
	Gone   func(file string)
	Logger *slog.Logger
}

// Watcher reports new, changed and removed files. It polls, which also sees Kubernetes' symlink swaps. An unreadable or
// rejected file does not count as removed: its last contents stay in effect, and Trouble reports it.
type Watcher struct {
	config FilesConfig
	look   sync.Mutex // held while files are read and reported

	mu      sync.Mutex // guards what follows
	files   map[string]*file
	trouble map[string]*trouble // by path
	synced  bool                // every file was loaded in one poll
}

// file is a file that has been read.
type file struct {
	path    string // of Config.Paths
	print   fingerprint
	read    time.Time
	sum     [sha256.Size]byte
	size    int64
	taken   bool  // at least once
	refused error // Take's result for these contents
}

// fingerprint changes with most changes of a file.
type fingerprint struct {
	inode, device uint64
	size          int64
	modified      time.Time
}

type trouble struct {
	why   string
	since time.Time
}

// NewWatcher returns a watcher that has read nothing yet.
func NewWatcher(c FilesConfig) *Watcher {
	return &Watcher{config: c, files: map[string]*file{}, trouble: map[string]*trouble{}}
}

// Run polls every second until ctx is canceled.
func (w *Watcher) Run(ctx context.Context) error {
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		w.Look()
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// Whole reports whether every file has been loaded once.
func (w *Watcher) Whole() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.synced
}

// Trouble returns the errors of the files that have failed to load for at least long.
func (w *Watcher) Trouble(long time.Duration) (all []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, path := range slices.Sorted(maps.Keys(w.trouble)) {
		if t := w.trouble[path]; time.Since(t.since) >= long {
			all = append(all, t.why)
		}
	}
	return all
}

// Look polls once, and reports whether it passed on any change.
func (w *Watcher) Look() (told bool) {
	w.look.Lock()
	defer w.look.Unlock()
	found, bad := w.list()
	var bytes int64
	for name, f := range w.files {
		if !bad[f.path] && found[name] == "" {
			w.forget(name, f.taken)
			told = told || f.taken
			continue
		}
		bytes += f.size
	}
	synced := len(bad) == 0
	for _, name := range slices.Sorted(maps.Keys(found)) {
		f := w.files[name]
		if f == nil {
			f = &file{path: found[name]}
		}
		before := f.size
		news, err := w.read(name, f, maxBytes-bytes+before)
		bytes += f.size - before
		told = told || news
		w.note(name, err)
		synced = synced && f.taken
		w.mu.Lock()
		w.files[name] = f
		w.mu.Unlock()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.synced = w.synced || synced
	return told
}

// list returns the existing files, each with its configured path, and the paths that could not be listed.
func (w *Watcher) list() (found map[string]string, bad map[string]bool) {
	found, bad = map[string]string{}, map[string]bool{}
	for _, path := range w.config.Paths {
		names, err := yamldoc.Files(path)
		if err == nil && len(found)+len(names) > maxFiles {
			err = fmt.Errorf("%s: its files bring the total above %d; put several objects in one file", path, maxFiles)
		}
		if err != nil || !slices.Contains(names, path) { // reading the file reveals any error
			w.note(path, err)
		}
		if err != nil {
			bad[path] = true
			continue
		}
		for _, name := range names {
			if found[name] == "" {
				found[name] = path
			}
		}
	}
	return found, bad
}

// read reads a file that may have changed, and passes it on if it has.
func (w *Watcher) read(name string, f *file, room int64) (told bool, err error) {
	info, err := os.Stat(name)
	if err != nil {
		return false, err
	}
	print := printOf(info)
	now := time.Now()
	if print == f.print && now.Sub(f.read) < rereadEvery {
		return false, f.refused
	}
	data, err := content(name, min(maxFile, room))
	if err != nil {
		return false, err
	}
	sum := sha256.Sum256(data)
	if !f.read.IsZero() && sum == f.sum {
		f.print, f.read = print, now
		return false, f.refused
	}
	f.print, f.read, f.sum, f.size = print, now, sum, int64(len(data))
	if f.refused = w.config.Take(name, data); f.refused != nil {
		return false, f.refused
	}
	f.taken = true
	return true, nil
}

func printOf(info fs.FileInfo) fingerprint {
	p := fingerprint{size: info.Size(), modified: info.ModTime()}
	if s, ok := sys.IDOf(info); ok {
		p.inode, p.device = s.Inode, s.Device
	}
	return p
}

func content(name string, most int64) ([]byte, error) {
	f, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe would wait for a writer
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s: not a regular file", name)
	}
	data, err := io.ReadAll(io.LimitReader(f, most+1))
	if err == nil && int64(len(data)) > most {
		err = fmt.Errorf(
			"%s: larger than %d bytes, or all files together exceed %d; split it, or remove unneeded objects",
			name, maxFile, maxBytes)
	}
	return data, err
}

// note records the error of a path, and logs changes.
func (w *Watcher) note(path string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	was := w.trouble[path]
	switch {
	case err == nil && was != nil:
		delete(w.trouble, path)
		w.config.Logger.Info("policy file is readable again", "file", path)
	case err != nil && was == nil:
		w.trouble[path] = &trouble{err.Error(), time.Now()}
	case err != nil && was.why != err.Error():
		was.why = err.Error()
	default:
		return
	}
	if err != nil {
		w.config.Logger.Warn(w.failureMessage(path), "file", path, "reason", err.Error())
	}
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

func (w *Watcher) forget(name string, taken bool) {
	w.mu.Lock()
	delete(w.files, name)
	delete(w.trouble, name)
	w.mu.Unlock()
	if taken {
		w.config.Gone(name)
	}
}
