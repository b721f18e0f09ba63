package sds

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
)

// This file watches the certificate and key files that proxies request by name, and keeps the last valid content of
// each.
//
// It reads only under the configured directories, even through symlinks. It polls instead of using inotify, because
// Kubernetes swaps whole directories behind symlinks. Content that does not parse, or a chain without its matching key,
// is ignored, so a set of files changes atomically.

const (
	filePollInterval = 5 * time.Second
	maxFileRefs      = 1000 // watched at once
)

// FileWatcherConfig configures a FileWatcher.
type FileWatcherConfig struct {
	Dirs   []string // the only directories that are read; if empty, every FileRef is refused
	Logger *slog.Logger
}

// FileRef names a set of files by absolute paths: certificates, and the private key of the first of them. Without a key
// the certificates are roots.
type FileRef struct{ Certificates, Key string }

// FileContent is what a FileRef's files hold, in PEM, re-encoded. It is immutable.
type FileContent struct {
	Certificates []byte
	Key          []byte // PKCS#8; nil for roots
}

// FileWatcher watches the files of the refs that are subscribed to. Its methods are safe for concurrent use.
type FileWatcher struct {
	dirs []string // absolute
	log  *slog.Logger

	mu      sync.Mutex // guards what follows; not held while reading files
	watched map[FileRef]*fileWatch
	changed notify.Guarded // notified when the content of any ref changes
}

// fileWatch polls the files of one ref.
type fileWatch struct {
	subscriptions int
	content       task.Poller[*FileContent]
}

// NewFileWatcher returns a watcher that reads nothing until a ref is subscribed to. The directories need not exist yet.
func NewFileWatcher(cfg FileWatcherConfig) (*FileWatcher, error) {
	w := &FileWatcher{log: cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)), watched: make(map[FileRef]*fileWatch)}
	for _, d := range cfg.Dirs {
		if d == "" {
			return nil, errors.New("files: empty directory name; expected a path such as /etc/certs")
		}
		abs, err := filepath.Abs(d)
		if err != nil {
			return nil, fmt.Errorf("files: directory %s: %w", d, err)
		}
		w.dirs = append(w.dirs, abs)
	}
	return w, nil
}

// Run rereads the watched files every 5s until ctx is canceled.
func (w *FileWatcher) Run(ctx context.Context) {
	task.Loop{Every: filePollInterval, Delayed: true}.Run(ctx, task.Do(func() {
		w.mu.Lock()
		watches := slices.Collect(maps.Values(w.watched))
		w.mu.Unlock()
		changed := false
		for _, watch := range watches {
			changed = watch.content.Poll(ctx) || changed
		}
		if changed {
			w.announce()
		}
	}))
}

func (w *FileWatcher) newWatch(r FileRef) *fileWatch {
	return &fileWatch{content: task.Poller[*FileContent]{
		Read: func() (*FileContent, error) { return w.read(r) },
		Equal: func(a, b *FileContent) bool {
			return bytes.Equal(a.Certificates, b.Certificates) && bytes.Equal(a.Key, b.Key)
		},
		Failure: task.Failure{
			Logger: w.log.With("certificates", r.Certificates, "key", r.Key), EachReason: true,
			Message: "cannot read certificate files; serving the last valid content",
		},
	}}
}

// announce signals a change.
func (w *FileWatcher) announce() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.changed.Notify()
}

// Subscribe reads a ref and watches it until Unsubscribe has been called as often as Subscribe. Files that are not
// there yet are waited for. A ref outside the allowed directories is refused.
func (w *FileWatcher) Subscribe(r FileRef) error {
	for _, p := range r.paths() {
		if _, _, err := w.allow(p); err != nil {
			return err
		}
	}
	w.mu.Lock()
	watch, known := w.watched[r]
	if !known && len(w.watched) >= maxFileRefs {
		w.mu.Unlock()
		return fmt.Errorf("limit of %d watched file sets reached", maxFileRefs)
	}
	if !known {
		watch = w.newWatch(r)
		w.watched[r] = watch
	}
	watch.subscriptions++
	w.mu.Unlock()
	if !known && watch.content.Poll(context.Background()) {
		w.announce() // another caller may have subscribed to it meanwhile
	}
	return nil
}

// Unsubscribe undoes one successful Subscribe.
func (w *FileWatcher) Unsubscribe(r FileRef) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if watch := w.watched[r]; watch != nil {
		watch.subscriptions--
		if watch.subscriptions == 0 {
			delete(w.watched, r)
		}
	}
}

// Content returns the last good content of a watched ref; nil if there was none yet.
func (w *FileWatcher) Content(r FileRef) *FileContent {
	w.mu.Lock()
	defer w.mu.Unlock()
	if watch := w.watched[r]; watch != nil {
		return watch.content.Current()
	}
	return nil
}

// Changes returns a channel that is closed when the content of any ref changes next.
func (w *FileWatcher) Changes() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.changed.Next()
}

func (r FileRef) paths() []string {
	if r.Key == "" {
		return []string{r.Certificates}
	}
	return []string{r.Certificates, r.Key}
}

// allow splits a path into the directory that allows it and the rest.
func (w *FileWatcher) allow(path string) (dir, rest string, err error) {
	if !filepath.IsAbs(path) {
		return "", "", fmt.Errorf("path %q is not absolute", path)
	}
	for _, d := range w.dirs {
		if rest, err := filepath.Rel(d, filepath.Clean(path)); err == nil && rest != "." && filepath.IsLocal(rest) {
			return d, rest, nil
		}
	}
	return "", "", fmt.Errorf("path %q is not under a directory listed in the files setting", path)
}

// read returns the current content, validated. Matching the key to the chain also catches a half-replaced pair.
func (w *FileWatcher) read(r FileRef) (*FileContent, error) {
	data, err := w.readFile(r.Certificates)
	if err != nil {
		return nil, err
	}
	certs, err := trust.ParseCertificates(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.Certificates, err)
	}
	c := &FileContent{Certificates: trust.EncodeCertificates(certs...)}
	if r.Key == "" {
		return c, nil
	}
	if data, err = w.readFile(r.Key); err != nil {
		return nil, err
	}
	key, err := trust.ParseKey(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.Key, err)
	}
	if !trust.SameKey(certs[0].PublicKey, key.Public()) {
		return nil, fmt.Errorf("%s is not the key of the first certificate in %s", r.Key, r.Certificates)
	}
	c.Key, err = trust.EncodeKey(key)
	return c, err
}

// readFile reads one file. os.Root keeps every step, symlinks included, under the allowed directory; it is opened
// anew each time because a mount may have replaced the directory.
func (w *FileWatcher) readFile(path string) ([]byte, error) {
	dir, rest, err := w.allow(path)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	// O_NONBLOCK keeps a FIFO at this path from blocking the poll.
	file, err := root.OpenFile(rest, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	var buf bytes.Buffer
	if _, err := io.Copy(&buf, io.LimitReader(file, trust.MaxPEMBytes+1)); err != nil {
		return nil, fmt.Errorf("reading %s: %w", path, err)
	}
	return buf.Bytes(), nil // a longer file fails in the parser, which says so
}

// Usage returns the number of watched file sets, and their limit.
func (w *FileWatcher) Usage() (used, limit int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return int64(len(w.watched)), maxFileRefs
}
