package task

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Poller keeps the last good content of one file, or of several that belong together. It polls, because Kubernetes
// swaps whole directories behind symbolic links. Its methods are safe for concurrent use.
type Poller[T any] struct {
	Every time.Duration
	// Read reads and validates the files.
	Read  func() (T, error)
	Equal func(a, b T) bool
	// Apply starts using changed content. If it fails, the next poll tries again. Optional.
	Apply func(T) error
	// Confirm accepts a change only after two polls in a row have read it, for files that are not replaced atomically.
	Confirm bool
	// Failure records why the files are not in use. Set its EachReason if users correct the files by hand.
	Failure Failure

	current atomic.Pointer[T]

	polling     sync.Mutex // guards what follows
	unconfirmed *T         // with Confirm, the change that the last poll read
}

// Current returns the last good content, or the zero value if there was none.
func (p *Poller[T]) Current() (content T) {
	if current := p.current.Load(); current != nil {
		return *current
	}
	return content
}

// Set sets the content that is already in use, without calling Apply.
func (p *Poller[T]) Set(content T) { p.current.Store(&content) }

// Load reads the first content. It neither calls Apply nor records a failure.
func (p *Poller[T]) Load() error {
	content, err := p.Read()
	if err == nil {
		p.Set(content)
	}
	return err
}

// Run polls until ctx is canceled, for the first time after Every. It returns nil.
func (p *Poller[T]) Run(ctx context.Context) error {
	return Loop{Every: p.Every, Delayed: true}.Run(ctx, Do(func() { p.Poll(ctx) }))
}

// Poll polls once, and reports whether Current changed.
func (p *Poller[T]) Poll(ctx context.Context) (changed bool) {
	p.polling.Lock()
	defer p.polling.Unlock()
	changed, err := p.update()
	p.Failure.Record(ctx, err)
	return changed
}

// update reads the files, and starts using their content if it has changed. The caller holds polling.
func (p *Poller[T]) update() (changed bool, err error) {
	previous := p.unconfirmed
	p.unconfirmed = nil
	content, err := p.Read()
	if err != nil || p.equals(p.current.Load(), content) {
		return false, err
	}
	if p.Confirm {
		p.unconfirmed = &content
		if !p.equals(previous, content) {
			return false, nil
		}
	}
	if p.Apply != nil {
		if err := p.Apply(content); err != nil {
			return false, err
		}
	}
	p.Set(content)
	return true, nil
}

func (p *Poller[T]) equals(known *T, content T) bool { return known != nil && p.Equal(*known, content) }
