package wds

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/istiosecurity"
)

// ServeClient serves a ztunnel's stream with Serve, and adapts the responses to that ztunnel's version. It returns as
// soon as ctx is canceled, even if the client has stopped reading; the caller must then close the stream.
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

// versioned withholds what a ztunnel's version would misread: a namespace's private services before 1.31, which would
// apply to all clients, and dry runs before 1.29, which would be enforced.
type versioned struct {
	Stream
	old     atomic.Bool // the client reports a version before 1.31
	dryRuns atomic.Bool // the client reports 1.29 or later
}

// RecvMsg receives a request, and records the client's version if the request states it.
func (v *versioned) RecvMsg(m any) error {
	if err := v.Stream.RecvMsg(m); err != nil {
		return err
	}
	if r, ok := m.(*request); ok {
		var major, minor int
		text := r.GetNode().GetMetadata().GetFields()["ISTIO_VERSION"].GetStringValue()
		if _, err := fmt.Sscanf(text, "%d.%d", &major, &minor); err == nil {
			v.old.Store(major == 1 && minor < 31)
			v.dryRuns.Store((major == 1 && minor >= 29) || major > 1)
		}
	}
	return nil
}

// SendMsg sends a response, after removing from it what the client would misread.
func (v *versioned) SendMsg(m any) error {
	r, ok := m.(*response)
	if ok && r.TypeUrl == AuthorizationType && !v.dryRuns.Load() {
		for i, one := range r.Resources {
			r.Resources[i] = withoutDryRun(one)
		}
	}
	if ok && v.old.Load() {
		r.Resources = slices.DeleteFunc(r.Resources, func(one *Resource) bool {
			private := strings.HasPrefix(one.Version, privateMark)
			if private { // the client may have an earlier, public version of it
				r.RemovedResources = append(r.RemovedResources, one.Name)
			}
			return private
		})
	}
	return v.Stream.SendMsg(m)
}

// withoutDryRun replaces a dry-run policy by one that never matches. Workloads refer to its name, and ztunnel would log
// a warning for each connection if it were missing.
func withoutDryRun(r *Resource) *Resource {
	a := new(istiosecurity.Authorization)
	if err := proto.Unmarshal(r.Resource.Value, a); err != nil || !a.DryRun {
		return r
	}
	return newResource(AuthorizationType, r.Name, &istiosecurity.Authorization{
		Name: a.Name, Namespace: a.Namespace, Scope: a.Scope, Action: istiosecurity.Action_DENY,
	}, "")
}
