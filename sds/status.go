package sds

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/sds/socket"
)

// StreamStatus describes what an open stream was sent and has acknowledged.
type StreamStatus struct {
	API       string // APIStateOfTheWorld and so on
	Peer      socket.Peer
	Node      string // the proxy's node ID, which is self-reported
	Since     time.Time
	Resources []ResourceStatus // sorted by name
	LastNACK  *NACK            // nil if the proxy rejected nothing
	ShortCRLs string           // what the CSI driver's memory limit does to a volume's CRLs; empty if they fit
}

// ResourceStatus is the state of one subscribed name.
type ResourceStatus struct {
	Name    string
	Unknown bool      // the name does not exist for this caller
	Sent    Confirmed // zero if nothing was sent; Workload API streams never get beyond this
	Acked   Confirmed // zero until the proxy has acknowledged

	federated bool // see Config.FederateROOTCA
}

// AllBundles reports whether the resource is NameAll, or is answered like it.
func (r ResourceStatus) AllBundles() bool { return r.Name == NameAll || r.federated }

// Confirmed is a resource version and the latest view generation in which it was current. One ACK covers every later
// generation with the same content.
type Confirmed struct {
	Version    string
	Generation uint64
}

// NACK is a proxy's rejection of a response, with its error message.
type NACK struct {
	Time    time.Time
	Names   []string // all resources in the response
	Message string
}

// Streams returns the state of all open streams, oldest first.
func (s *Server) Streams() []StreamStatus {
	s.mu.Lock()
	subs := slices.Collect(maps.Keys(s.streams))
	s.mu.Unlock()
	slices.SortFunc(subs, func(a, b *subscription) int { return a.since.Compare(b.since) })
	out := make([]StreamStatus, len(subs))
	for i, sub := range subs {
		out[i] = sub.status()
	}
	return out
}

func (sub *subscription) status() StreamStatus {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	st := StreamStatus{API: sub.api, Peer: sub.peer, Node: sub.Node, Since: sub.since, LastNACK: sub.nack}
	st.ShortCRLs, _ = sub.shortCRLs.Load().(string)
	for name, e := range sub.Names {
		r := ResourceStatus{Name: name, Unknown: e.unknown, Acked: e.acked, federated: sub.meaning(name) != name}
		if e.Sent != nil {
			r.Sent = Confirmed{e.Sent.Version, e.current}
		}
		st.Resources = append(st.Resources, r)
	}
	slices.SortFunc(st.Resources, func(a, b ResourceStatus) int { return cmp.Compare(a.Name, b.Name) })
	return st
}
