package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const progressInterval = 20 * time.Second

// showProgress prints the latest line of a stage's log from time to time, until stop is called.
func showProgress(out io.Writer, j *job) (stop func()) {
	started := time.Now()
	stopped := make(chan struct{})
	go func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(progressInterval):
				fmt.Fprintf(out, "[%s] %s: %.100s\n", clock(time.Since(started)), j.Name, &j.latest)
			}
		}
	}()
	return func() { stopped <- struct{}{} }
}

// lastLine is a writer that keeps only its latest line. It is safe for concurrent use.
type lastLine struct{ line atomic.Pointer[string] }

func (l *lastLine) Write(p []byte) (int, error) {
	if text := bytes.TrimSpace(p); len(text) > 0 {
		l.line.Store(new(strings.TrimSpace(string(text[bytes.LastIndexByte(text, '\n')+1:]))))
	}
	return len(p), nil
}

func (l *lastLine) String() string {
	if line := l.line.Load(); line != nil {
		return *line
	}
	return "setting up"
}

// isProgress reports whether a line of a set-up is of interest only while that runs.
func isProgress(line string) bool {
	prefixes := []string{"go: downloading ", "  downloading module ", "  compiling package ", "Building ", "ok  \t"}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(line, prefix) })
}

type lockedWriter struct {
	mu sync.Mutex
	to io.Writer
}

func (w *lockedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.to.Write(p)
}

// untilStopped drops what is written after ctx is canceled, because go test reports interrupted tests as failed.
type untilStopped struct {
	ctx context.Context
	to  io.Writer
}

func (w untilStopped) Write(p []byte) (int, error) {
	if w.ctx.Err() != nil {
		return len(p), nil
	}
	return w.to.Write(p)
}
