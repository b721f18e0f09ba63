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

// showProgress prints the latest line of each running stage's log from time to time, until ctx is canceled.
func showProgress(ctx context.Context, out io.Writer, jobs []*job) {
	started := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(progressInterval):
		}
		for _, j := range jobs {
			if j.running.Load() {
				fmt.Fprintf(out, "[%s] %s: %.100s\n", clock(time.Since(started)), j.Name, &j.latest)
			}
		}
	}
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
	return "waiting for the set-up of earlier stages"
}

// isProgress reports whether a line of a set-up is of interest only while that runs.
func isProgress(line string) bool {
	return slices.ContainsFunc([]string{"go: downloading ", "  downloading module ", "  compiling package ", "Building "},
		func(prefix string) bool { return strings.HasPrefix(line, prefix) })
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
