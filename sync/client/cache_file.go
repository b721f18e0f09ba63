package client

import (
	"errors"
	"io/fs"
	"log/slog"
	"sync"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/strictjson"
)

// CacheFile is a file that an agent keeps across restarts. Its errors are logged but never stop the agent: an
// unreadable file is ignored, and repeated write failures are logged once. It is safe for concurrent use.
type CacheFile struct {
	Path   string // empty: memory only
	Logger *slog.Logger
	// ReadFailed is the log message for a failed read, and Lost the one for a failed write.
	ReadFailed, Lost string

	mu      sync.Mutex // guards failing
	failing bool       // the last write failed
}

// Read passes the file's contents to parse, but no more than limit+1 bytes, so that parse can detect an oversized file.
// A missing file is not an error.
func (f *CacheFile) Read(limit int, parse func([]byte) error) {
	if f.Path == "" {
		return
	}
	data, err := strictjson.Read(f.Path, limit)
	if err == nil {
		err = parse(data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.Logger.Error(f.ReadFailed, "file", f.Path, "reason", err.Error())
	}
}

// Write replaces the file's contents and returns false if that must be repeated.
func (f *CacheFile) Write(encode func() ([]byte, error)) bool { return f.write(encode, false) }

// WriteOrRemove is Write for a file that is safer missing than outdated.
func (f *CacheFile) WriteOrRemove(encode func() ([]byte, error)) bool { return f.write(encode, true) }

// write replaces the file, and with orRemove deletes it if that fails. It returns false if the caller should retry. A
// write that hangs is not retried, because it is still in progress.
func (f *CacheFile) write(encode func() ([]byte, error), orRemove bool) bool {
	if f.Path == "" {
		return true
	}
	data, encodeErr := encode()
	err := durable.Bounded(f.Path, func() error {
		err := encodeErr
		if err == nil {
			err = durable.Replace(f.Path, append(data, '\n'), 0o600)
		}
		if err != nil && orRemove {
			durable.RemoveFile(f.Path)
		}
		return err
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil && !f.failing {
		f.Logger.Error(f.Lost, "file", f.Path, "reason", err.Error())
	}
	f.failing = err != nil
	return err == nil || errors.Is(err, durable.ErrHangs)
}
