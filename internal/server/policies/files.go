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

// This file follows files, and those in folders, by what they hold: each is told when it is first read, when it changes, and when it
// is gone.
//
// It polls: Kubernetes swaps whole folders behind symlinks, and a poll sees every way to change a file. It refuses to take what cannot be read, or
// what its reader does not take, for something that is gone: what was told of it last stands, and Trouble says so.

const (
	pollEvery = time.Second
	// rereadEvery is how often a file is read though nothing about it seems to have changed: some file systems keep time coarsely.
	rereadEvery = 30 * time.Second
	maxFile     = 8 << 20
	maxFiles    = yamldoc.MaxFiles // of all paths
	maxBytes    = 64 << 20         // of all files
)

// FilesConfig says what is followed, and who is told.
type FilesConfig struct {
	// Paths are files, and folders of which the files count that documents.Files lists.
	Paths []string
	// Take is told of a file's content. Its error says why it is not taken; what was taken before of this file stands then.
	Take func(file string, data []byte) error
	// Gone is told of a file that was taken and is in its folder no more.
	Gone   func(file string)
	Logger *slog.Logger
}

// Watcher follows files.
type Watcher struct {
	config FilesConfig
	look   sync.Mutex // held while files are read and told

	mu      sync.Mutex // guards what follows
	files   map[string]*file
	trouble map[string]*trouble // by path
	whole   bool                // each has been taken once, all in one look
}

// file is one that was read.
type file struct {
	path    string // of Config.Paths
	print   fingerprint
	read    time.Time
	sum     [sha256.Size]byte
	size    int64
	taken   bool  // at least once
	refused error // what Take said of this content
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

// Run looks each second until ctx ends.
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

// Whole reports whether each file was taken once, so that it is known what there is.
func (w *Watcher) Whole() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.whole
}

// Trouble says of what cannot be read or taken, and could not for so long, why.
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

// Look reads what has changed and tells it. It reports whether anything was told.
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
	whole := len(bad) == 0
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
		whole = whole && f.taken
		w.mu.Lock()
		w.files[name] = f
		w.mu.Unlock()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.whole = w.whole || whole
	return told
}

// list returns the files that there are, each with the path of the config that it is of, and the paths of which it is not known.
func (w *Watcher) list() (found map[string]string, bad map[string]bool) {
	found, bad = map[string]string{}, map[string]bool{}
	for _, path := range w.config.Paths {
		names, err := yamldoc.Files(path)
		if err == nil && len(found)+len(names) > maxFiles {
			err = fmt.Errorf("%s: its files bring the total above %d; put several objects in one file", path, maxFiles)
		}
		if err != nil || !slices.Contains(names, path) { // whether a file is well, reading it shows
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

// read reads a file if it seems to be another than before, and tells it if it is.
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

// note takes over what is wrong with a path, and logs what is new of that.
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
		w.config.Logger.Warn(w.meaning(path), "file", path, "reason", err.Error())
	}
}

// meaning says what it means that a path cannot be taken. The lock is held.
func (w *Watcher) meaning(path string) string {
	for name, f := range w.files {
		if (name == path || f.path == path) && f.taken {
			return "cannot load policy file; its last good version stays in effect"
		}
	}
	if w.whole {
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
