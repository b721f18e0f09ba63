package operator

import (
	"context"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/internal/collect"
)

// Limits on the calls that read a log at the same time, so that they cannot starve issuance. A call keeps its slot
// while its client does not read, so viewers cannot take all slots, nor one viewer all of theirs.
const (
	maxReaders       = 4
	maxViewerReaders = 3
	maxOwnReaders    = 2 // of one viewer
)

// slots counts the calls that read a log.
type slots struct {
	mu           sync.Mutex // guards the rest
	all, viewers int
	byViewer     map[string]int
}

// take reserves a slot for the caller, or returns a gRPC error.
func (s *slots) take(ctx context.Context) (release func(), err error) {
	caller, _ := access.CallerOf(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	viewer := limited(caller)
	viewersFull := viewer && (s.viewers >= maxViewerReaders || s.byViewer[caller.Name] >= maxOwnReaders)
	if s.all >= maxReaders || viewersFull {
		return nil, status.Errorf(codes.Unavailable,
			"the server is already reading its logs for %d commands; retry later", s.all)
	}
	s.add(caller, 1)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.add(caller, -1)
	}, nil
}

// limited reports whether a caller shares the viewers' slots.
func limited(c access.Caller) bool { return c.Role == roles.Viewer || c.Role == roles.Scoped }

func (s *slots) add(caller access.Caller, n int) {
	s.all += n
	if !limited(caller) {
		return
	}
	if s.byViewer == nil {
		s.byViewer = map[string]int{}
	}
	s.viewers += n
	collect.AddCount(s.byViewer, caller.Name, n)
}
