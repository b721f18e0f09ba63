package client

import (
	"errors"
	"io/fs"
	"log/slog"
	"sync"

	"github.com/chancery-project/chancery/ca/durable"
	"github.com/chancery-project/chancery/internal/strictjson"
)

// This file owns a file that an agent keeps for its next start: how it is read, and how it is written when there is something else.
//
// It refuses to fail an agent for it: what cannot be read is as good as nothing, and what cannot be written counts in memory. It is said in the
// log, not again and again.

// CacheFile is one. It is safe for concurrent use.
type CacheFile struct {
	Path   string // empty: in memory alone
	Logger *slog.Logger
	// Useless is what is said when it cannot be read, Lost when it cannot be written.
	Useless, Lost string

	mu      sync.Mutex // guards failing
	failing bool       // the last write failed
}

// Read has what the file holds parsed: at most one byte more than most, so that parse can tell. Nothing is said of a file that is not there.
func (f *CacheFile) Read(most int, parse func([]byte) error) {
	if f.Path == "" {
		return
	}
	data, err := strictjson.Read(f.Path, most)
	if err == nil {
		err = parse(data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.Logger.Error(f.Useless, "file", f.Path, "reason", err.Error())
	}
}

// Write replaces what the file holds, and reports whether it has it now.
func (f *CacheFile) Write(encode func() ([]byte, error)) bool {
	if f.Path == "" {
		return true
	}
	data, err := encode()
	if err == nil {
		err = durable.Replace(f.Path, append(data, '\n'), 0o600)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil && !f.failing {
		f.Logger.Error(f.Lost, "file", f.Path, "reason", err.Error())
	}
	f.failing = err != nil
	return err == nil
}
