package sds

import (
	"cmp"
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

func (sub *subscription) status() StreamStatus {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	st := StreamStatus{API: sub.api, Peer: sub.peer, Node: sub.Node, Since: sub.since, LastNACK: sub.nack}
	st.ShortCRLs, _ = sub.shortCRLs.Load().(string)
	for name, e := range sub.Names {
		r := ResourceStatus{Name: name, Unknown: e.unknown, federated: sub.meaning(name) != name}
		r.Acked = Confirmed{e.acknowledged.version, e.acknowledged.generation}
		if e.Sent != nil {
			r.Sent = Confirmed{e.Sent.Version, e.sent.generation}
		}
		st.Resources = append(st.Resources, r)
	}
	slices.SortFunc(st.Resources, func(a, b ResourceStatus) int { return cmp.Compare(a.Name, b.Name) })
	return st
}
