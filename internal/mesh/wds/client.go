package wds

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
)

// ServeClient is Serve for a real connection. It returns as soon as ctx ends, even if the client has stopped reading;
// the caller must then end the stream.
func (s *Server) ServeClient(ctx context.Context, cluster, client string, stream Stream) error {
	done := make(chan error, 1)
	go func() { done <- s.Serve(ctx, cluster, client, &versioned{Stream: stream}) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// versioned withholds a namespace's private services from a ztunnel before 1.31, which would apply them to all clients.
type versioned struct {
	Stream
	old atomic.Bool
}

func (v *versioned) RecvMsg(m any) error {
	if err := v.Stream.RecvMsg(m); err != nil {
		return err
	}
	if r, ok := m.(*request); ok {
		var major, minor int
		text := r.GetNode().GetMetadata().GetFields()["ISTIO_VERSION"].GetStringValue()
		if _, err := fmt.Sscanf(text, "%d.%d", &major, &minor); err == nil && major == 1 && minor < 31 {
			v.old.Store(true)
		}
	}
	return nil
}

func (v *versioned) SendMsg(m any) error {
	if r, ok := m.(*response); ok && v.old.Load() {
		r.Resources = slices.DeleteFunc(r.Resources, func(one *Resource) bool {
			private := strings.HasPrefix(one.Version, privateMark)
			if private { // it may have been public
				r.RemovedResources = append(r.RemovedResources, one.Name)
			}
			return private
		})
	}
	return v.Stream.SendMsg(m)
}
