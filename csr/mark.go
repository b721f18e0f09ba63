package csr

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// A replica that has lost its store learns only from agents that it has missed changes, such as revocations. So it
// reads their high-water marks on every call, even one that it turns away.

const (
	// markHeader carries an agent's DocumentMark. It is empty if the agent has none, and absent up to 0.3.0.
	markHeader = "chancery-document-mark-bin"
	// markTime bounds how long reading a mark delays a redirect.
	markTime = time.Second
)

// markOf returns the mark in a call's metadata, or nil.
func markOf(ctx context.Context) *chanceryv1.DocumentMark {
	v := metadata.ValueFromIncomingContext(ctx, markHeader)
	m := new(chanceryv1.DocumentMark)
	if len(v) != 1 || proto.Unmarshal([]byte(v[0]), m) != nil {
		return nil
	}
	return m
}

// takeRedirectedMark reads the mark of a call that is turned away before authentication.
func (s *Service) takeRedirectedMark(ctx context.Context) {
	s.agents.TakeMark(ctx, markOf(ctx), func() bool {
		ctx, cancel := context.WithTimeout(ctx, markTime)
		defer cancel()
		_, d := s.authenticate(ctx)
		return d == nil
	})
}

// takeFirstMark reads the mark of an older agent whose Sync stream is turned away. It is in the first request.
func (s *Service) takeFirstMark(g grpc.ServerStream) {
	if len(metadata.ValueFromIncomingContext(g.Context(), markHeader)) > 0 {
		return
	}
	ctx, cancel := context.WithTimeout(g.Context(), markTime)
	defer cancel()
	if _, d := s.authenticate(ctx); d != nil {
		return
	}
	first := new(chanceryv1.SyncRequest)
	read := make(chan error, 1)
	go func() { read <- g.RecvMsg(first) }() // returns at the latest when the call does
	select {
	case err := <-read:
		if err == nil {
			s.agents.TakeMark(ctx, first.GetDocumentMark(), func() bool { return true })
		}
	case <-ctx.Done():
	}
}
