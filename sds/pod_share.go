package sds

import (
	"sync"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/socket"
)

// A pod may use half of the services and files that an agent can watch.
const (
	maxPodServices = 1000
	maxPodFiles    = 500
)

// podShares counts the services and files that each pod subscribes to, so that one cannot crowd out the others.
type podShares struct {
	mu      sync.Mutex
	streams map[podShare]map[string]int // for each share and resource name, the number of subscribed streams
}

// podShare identifies a pod's quota of services or of files. The two differ in their limit.
type podShare struct {
	uid   string
	limit int
}

// shareOf returns the share that a name counts against. It is zero outside pods, and for names that need no watch.
func shareOf(p socket.Peer, name string) podShare {
	if _, isService := IsService(name); isService && p.PodUID != "" {
		return podShare{p.PodUID, maxPodServices}
	}
	if _, isFile := ParseFileRef(name); isFile && p.PodUID != "" {
		return podShare{p.PodUID, maxPodFiles}
	}
	return podShare{}
}

// add changes the number of streams that subscribe to a name. It returns false if a new name exceeds the share.
func (s *podShares) add(share podShare, name string, n int) bool {
	if share.uid == "" {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	names := s.streams[share]
	if names[name] == 0 && len(names) >= share.limit {
		return false
	}
	if s.streams == nil {
		s.streams = map[podShare]map[string]int{}
	}
	if names == nil {
		names = map[string]int{}
		s.streams[share] = names
	}
	if names[name] += n; names[name] == 0 {
		delete(names, name)
	}
	if len(names) == 0 {
		delete(s.streams, share)
	}
	return true
}

// podWatches watches the files and services that streams subscribe to, within each pod's share.
type podWatches struct {
	watches Subscriptions
	shares  podShares
}

// subscribe starts watching what a name refers to, within the peer's share. If it returns true, drop must be called
// later.
func (w *podWatches) subscribe(p socket.Peer, name string) bool {
	share := shareOf(p, name)
	if !w.shares.add(share, name, 1) {
		limits.Logger(w.watches.Logger, p.Caller()).Warn(
			"a pod subscribes to too many services or files; the resource stays pending",
			"pod_uid", p.PodUID, "resource", text.Clip(name, maxLoggedName), "limit", share.limit)
		return false
	}
	if !w.watches.Subscribe(name) {
		w.shares.add(share, name, -1)
		return false
	}
	return true
}

// drop undoes a successful subscribe.
func (w *podWatches) drop(p socket.Peer, name string) {
	w.watches.Unsubscribe(name)
	w.shares.add(shareOf(p, name), name, -1)
}
