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

// jwtGrace is how long an agent may take to acknowledge other JWT keys before it counts as keeping the previous ones.
const jwtGrace = 10 * time.Second

// JWTUpdate holds the JWT bundles of one version of the authority document.
type JWTUpdate struct {
	Bundles *chanceryv1.SignedJWTBundles
	Version uint64
	Since   uint64 // the earliest version known to have the same keys
	Empty   bool   // there are no keys; only agents that may still have some are sent this update
}

// JWTBundles is the resource type for JWT bundles. The zero value sends nothing. It is safe for concurrent use.
type JWTBundles struct {
	mu      sync.Mutex // guards the rest, and the fields of each jwtStream
	current JWTUpdate
	encoded []byte // nil before the first update
	streams map[*jwtStream]struct{}
}

// jwtStream is one agent's subscription to the JWT bundles. The lock of its JWTBundles guards it.
type jwtStream struct {
	of         *JWTBundles
	agent      *stream
	wake       func()
	sent, have uint64    // the document versions that the agent was last sent, and that it reports having
	awaited    time.Time // since when the agent has left an update with other keys unacknowledged
	closed     bool
}

// PublishJWT sends JWT bundles to the agents that may have other keys.
func (t *JWTBundles) PublishJWT(u JWTUpdate) error {
	encoded, err := proto.Marshal(&chanceryv1.SyncUpdate{Jwt: u.Bundles})
	if err != nil {
		return fmt.Errorf("encoding JWT bundles for agents: %w", err)
	}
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
func (t *JWTBundles) JWTBehind(version uint64) (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for s := range t.streams {
		if s.have < version && !s.needsNone() {
			n++
		}
	}
	return n
}

// outdated describes the agents that keep previous JWT keys, which may include a tainted one.
func (t *JWTBundles) outdated() (all []Fallback) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for s := range t.streams {
		if !s.awaited.IsZero() && time.Since(s.awaited) >= jwtGrace {
			all = append(all, Fallback{s.agent.name(), "it has not accepted the current JWT keys"})
		}
	}
	return all
}

// check accepts every request, because any JWT version is valid.
func (*JWTBundles) check(*chanceryv1.SyncRequest) error { return nil }

func (t *JWTBundles) open(s *stream, wake func()) Subscriber {
	return &jwtStream{of: t, agent: s, wake: wake}
}

// needsNone reports whether there is nothing to send: no update was published yet, or neither the server nor the agent
// has keys. The caller holds the lock.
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
	// The update is due if the keys have changed since the last one sent. It is also due if the agent has since got an
	// intermediate version from another server: this server may have skipped that version, and its keys may differ.
	return s.sent < u.Since || (s.sent < s.have && s.have < u.Version)
}

// Subscribe records the version that the agent has. Every request subscribes to the JWT bundles.
func (s *jwtStream) Subscribe(m *chanceryv1.SyncRequest) {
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

// Parts returns the current update if it is due. If the agent's version may have other keys, the wait for its
// acknowledgement begins.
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

// PartsForRevoked is Parts, because the keys are public.
func (s *jwtStream) PartsForRevoked() mem.BufferSlice { return s.Parts() }

// Close ends the subscription.
func (s *jwtStream) Close() {
	s.of.mu.Lock()
	defer s.of.mu.Unlock()
	s.closed = true
	delete(s.of.streams, s)
}
