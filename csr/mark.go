package csr

import (
	"context"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// An agent's calls carry its high-water mark: the highest version of the authority document that it has seen. A replica
// that has lost its store learns only from these marks that it has missed changes, such as revocations. So it reads the
// mark of every call, even of one that it redirects to another replica.

// markTime bounds how long reading a mark delays a redirect.
const markTime = time.Second

// markOf returns the mark in a call's metadata, or nil.
func markOf(ctx context.Context) *chanceryv1.DocumentMark {
	v := metadata.ValueFromIncomingContext(ctx, syncwire.MarkHeader)
	m := new(chanceryv1.DocumentMark)
	if len(v) != 1 || proto.Unmarshal([]byte(v[0]), m) != nil {
		return nil
	}
	return m
}

// takeRedirectedMark reads the mark of a call that is turned away before authentication. The hub runs the callback,
// which authenticates the caller, only if the mark is ahead of this replica.
func (a *authenticator) takeRedirectedMark(ctx context.Context) {
	a.agents.ObserveHighWaterMark(ctx, markOf(ctx), func() bool {
		ctx, cancel := context.WithTimeout(ctx, markTime)
		defer cancel()
		_, d := a.authenticate(ctx)
		return d == nil
	})
}
