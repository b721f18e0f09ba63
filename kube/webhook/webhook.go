// Package webhook serves Kubernetes admission webhooks with the server's certificate, and keeps the roots in their
// configurations up to date.
package webhook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust"
)

// Env holds the parts of a server that a webhook needs.
type Env struct {
	Own    func() *trust.Identity
	Roots  func() (*trust.Bundle, error)
	Leader func() bool // whether this server is the leader, which maintains the caBundle
	Logger *slog.Logger
}

// Server is one webhook. A nil Server does nothing.
type Server struct {
	Env
	Name    string // in logs and the address file
	Address string
	Key     string // of Address in the config
	Path    string
	Handler http.Handler
	Bundle  *Bundle
	// Others are the webhook for further clusters, by their name. They share this one's address.
	Others map[string]*Server

	listener net.Listener

	mu     sync.Mutex
	failed error // updating the caBundle
	since  time.Time
}

// Listen opens the address.
func (s *Server) Listen() (err error) {
	if s != nil {
		s.listener, err = process.Listen(s.Key, s.Address)
	}
	return err
}

// Close closes the listener.
func (s *Server) Close() {
	if s != nil && s.listener != nil {
		s.listener.Close()
	}
}

// AddrLine is the webhook's line of the address file, or empty before Listen.
func (s *Server) AddrLine() string {
	if s == nil || s.listener == nil {
		return ""
	}
	return s.Name + "Webhook=" + s.listener.Addr().String() + "\n"
}

// Run serves the webhook and maintains the caBundle, until ctx is canceled.
func (s *Server) Run(ctx context.Context) error {
	if s == nil {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { s.maintain(ctx); return nil })
	byPath := map[string]http.Handler{s.Path: s.Handler}
	for _, o := range s.Others {
		byPath[o.Path] = o.Handler
		g.Go(func() error { o.maintain(ctx); return nil })
	}
	if s.listener != nil {
		g.Go(func() error { return serve(ctx, s.listener, s.Own, byPath, s.Logger) })
	}
	return g.Wait()
}

const (
	// pollEvery bounds the delay after an election or a change of the roots, during which calls may fail.
	pollEvery = 500 * time.Millisecond
	// retryEvery follows a failure. Helm creates the configuration after the servers.
	retryEvery = 2 * time.Second
	// resyncEvery bounds the delay after an edit, such as kubectl replace.
	resyncEvery = 10 * time.Second
)

func (s *Server) maintain(ctx context.Context) {
	var last []byte
	var due time.Time
	for tick := time.Tick(pollEvery); ctx.Err() == nil; {
		if !s.Leader() {
			s.record(nil)
		} else if b, err := s.Roots(); err != nil {
			s.record(err)
		} else if roots := trust.EncodeCertificates(b.All()...); !bytes.Equal(roots, last) || time.Now().After(due) {
			last = roots
			due = time.Now().Add(s.update(ctx, roots))
		}
		clock.Await(ctx, tick)
	}
}

// update writes the caBundle, and returns when to check it again.
func (s *Server) update(ctx context.Context, roots []byte) time.Duration {
	changed, err := s.Bundle.Keep(ctx, roots)
	if ctx.Err() == nil {
		s.record(err)
	}
	if err != nil {
		return retryEvery
	}
	if changed {
		s.Logger.Info(s.Name+" webhook caBundle updated", "configuration", s.Bundle.Name)
	}
	return resyncEvery
}

func (s *Server) record(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.failed == nil {
		s.since = time.Now()
		s.Logger.Warn("cannot update the "+s.Name+" webhook configuration; retrying", "reason", err.Error())
	}
	s.failed = err
}

// Failure returns the error of caBundle updates that have failed for at least this long.
func (s *Server) Failure(long time.Duration) error {
	if s == nil {
		return nil
	}
	var all []error
	for _, cluster := range slices.Sorted(maps.Keys(s.Others)) {
		if err := s.Others[cluster].Failure(long); err != nil {
			all = append(all, fmt.Errorf("cluster %s: %w", cluster, err))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.since) >= long {
		all = append(all, s.failed)
	}
	return errors.Join(all...)
}
