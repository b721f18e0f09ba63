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
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
)

// Authority is what a webhook needs of the server's CA.
type Authority interface {
	// Bundle returns the roots, which the leader writes into each caBundle.
	Bundle() (*trust.Bundle, error)
	IsLeader() bool
}

// Certificate is a server's own certificate.
type Certificate interface {
	// Current returns nil before the first one is issued.
	Current() *trust.Identity
}

// Env holds the parts of a server that a webhook needs.
type Env struct {
	Authority   Authority
	Certificate Certificate
	Logger      *slog.Logger
}

// Server is one webhook.
type Server struct {
	Env
	Name    string // in logs and the address file, such as "injection"
	Address string
	Key     string // the config key that sets Address, for errors
	Path    string
	Handler http.Handler
	Bundle  *Bundle
	// Others are the same webhook for further clusters, by cluster name. They are served at this one's address.
	Others map[string]*Server

	listener net.Listener
	failure  task.Failure // of updating the caBundle
}

// Listen opens the address.
func (s *Server) Listen() (err error) {
	s.listener, err = process.Listen(s.Key, s.Address)
	return err
}

// Close closes the listener.
func (s *Server) Close() {
	if s.listener != nil {
		s.listener.Close()
	}
}

// AddrLine is the webhook's line of the address file, or empty before Listen.
func (s *Server) AddrLine() string {
	if s.listener == nil {
		return ""
	}
	return s.Name + "Webhook=" + s.listener.Addr().String() + "\n"
}

// Run serves the webhook and maintains the caBundle, until ctx is canceled.
func (s *Server) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.maintain(ctx) })
	byPath := map[string]http.Handler{s.Path: s.Handler}
	for _, o := range s.Others {
		byPath[o.Path] = o.Handler
		g.Go(func() error { return o.maintain(ctx) })
	}
	if s.listener != nil {
		g.Go(func() error { return serve(ctx, s.listener, s.Certificate, byPath, s.Logger) })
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

// maintain keeps the roots in the caBundle while this server is the leader.
func (s *Server) maintain(ctx context.Context) error {
	s.failure.Logger = s.Logger
	s.failure.Message = "cannot update the " + s.Name + " webhook configuration; retrying"
	var written []byte // the roots of the last attempt
	var due time.Time  // when to try again even if the roots are unchanged
	return task.Loop{Every: pollEvery, Failure: &s.failure}.Run(ctx, func(ctx context.Context) error {
		if !s.Authority.IsLeader() {
			return task.ErrIdle
		}
		b, err := s.Authority.Bundle()
		if err != nil {
			return err
		}
		roots := trust.EncodeCertificates(b.All()...)
		if bytes.Equal(roots, written) && !time.Now().After(due) {
			return s.failure.Err() // no attempt, so the last result stands
		}
		written = roots
		changed, err := s.Bundle.Keep(ctx, roots)
		if err != nil {
			due = time.Now().Add(retryEvery)
			return err
		}
		due = time.Now().Add(resyncEvery)
		if changed {
			s.Logger.Info(s.Name+" webhook caBundle updated", "configuration", s.Bundle.Name)
		}
		return nil
	})
}

// Failure returns the error of caBundle updates that have failed for at least this long.
func (s *Server) Failure(long time.Duration) error {
	var all []error
	for _, cluster := range slices.Sorted(maps.Keys(s.Others)) {
		if err := s.Others[cluster].Failure(long); err != nil {
			all = append(all, fmt.Errorf("cluster %s: %w", cluster, err))
		}
	}
	return errors.Join(append(all, s.failure.Lasting(long))...)
}
