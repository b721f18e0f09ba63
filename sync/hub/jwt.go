package hub

import (
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
)

// JWTUpdate holds the JWT bundles of one version of the authority document.
type JWTUpdate struct {
	Bundles *chanceryv1.SignedJWTBundles
	Version uint64
	Since   uint64 // the earliest version known to have the same keys
	Empty   bool   // there is no key, which only agents that have some need to know
}

// jwtType is the resource type for JWT bundles. The zero value sends nothing.
type jwtType struct {
	mu      sync.Mutex // guards the rest, and the fields of each jwtStream
	current JWTUpdate
	encoded []byte // nil before the first update
	streams map[*jwtStream]struct{}
}

type jwtStream struct {
	of         *jwtType
	agent      *stream
	wake       func()
	sent, have uint64    // versions
	awaited    time.Time // since when the agent has left an update with other keys unacknowledged
	closed     bool
}

// PublishJWT sends JWT bundles to the agents that may have other keys.
func (h *Hub) PublishJWT(u JWTUpdate) error {
	encoded, err := proto.Marshal(&chanceryv1.SyncUpdate{Jwt: u.Bundles})
	if err != nil {
		return fmt.Errorf("encoding JWT bundles for agents: %w", err)
	}
	t := &h.jwt
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current = u
	t.encoded = encoded
	for s := range t.streams {
		if s.due() {
			s.wake()
		}
	}
	return nil
}

// JWTBehind counts the connected agents that serve JWT bundles of a version below the given one.
func (h *Hub) JWTBehind(version uint64) (n int) {
	h.jwt.mu.Lock()
	defer h.jwt.mu.Unlock()
	for s := range h.jwt.streams {
		if s.have < version && !s.needsNone() {
			n++
		}
	}
	return n
}

func (*jwtType) check(*chanceryv1.SyncRequest) error { return nil }

func (t *jwtType) open(s *stream, wake func()) subscriber {
	return &jwtStream{of: t, agent: s, wake: wake}
}

// needsNone reports whether neither side has a key. The caller holds the lock.
func (s *jwtStream) needsNone() bool {
	if s.of.encoded == nil {
		return true
	}
	agentHasNone := s.sent == 0 && s.have == 0
	return s.of.current.Empty && agentHasNone
}

// due reports whether the agent needs the current update. The caller holds the lock.
func (s *jwtStream) due() bool {
	u := &s.of.current
	if s.needsNone() {
		return false
	}
	// An agent may have a version from another server that this one skipped, with other keys.
	return s.sent < u.Since || (s.sent < s.have && s.have < u.Version)
}

func (s *jwtStream) subscribe(m *chanceryv1.SyncRequest) {
	t := s.of
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.closed {
		return
	}
	t.streams = collect.Put(t.streams, s, struct{}{})
	s.have = m.GetJwtVersion()
	if s.have >= t.current.Since {
		s.awaited = time.Time{}
	}
	if s.due() {
		s.wake()
	}
}

func (s *jwtStream) Parts() mem.BufferSlice {
	t := s.of
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, subscribed := t.streams[s]; !subscribed || !s.due() {
		return nil
	}
	s.sent = t.current.Version
	if s.awaited.IsZero() && s.have < t.current.Since {
		s.awaited = time.Now()
	}
	return mem.BufferSlice{mem.SliceBuffer(t.encoded)}
}

func (s *jwtStream) Close() {
	s.of.mu.Lock()
	defer s.of.mu.Unlock()
	s.closed = true
	delete(s.of.streams, s)
}
