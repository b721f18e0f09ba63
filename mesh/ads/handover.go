package ads

import (
	"reflect"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/mesh"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// When a port switches to or from DISABLE, its proxy and its clients' proxies learn of it in no particular order. To
// lose no request, clients keep their transport for clientDelay, by when the server accepts the new one, and the server
// keeps accepting mTLS for serverDelay, by when the clients have left it.
const (
	clientDelay = time.Second
	serverDelay = 5 * time.Second
)

// modeHistory holds a workload's mTLS modes, and those of the last serverDelay.
type modeHistory struct {
	current *policy.PeerModes
	earlier []*policy.PeerModes
	expired <-chan time.Time // fires when earlier is to be dropped
}

func (h *modeHistory) set(modes *policy.PeerModes) {
	if h.current != nil && !reflect.DeepEqual(h.current, modes) {
		h.earlier = append(h.earlier, h.current)
		h.expired = time.After(serverDelay)
	}
	h.current = modes
}

func (h *modeHistory) all() []*policy.PeerModes { return append(slices.Clip(h.earlier), h.current) }

// at returns the mode to configure for a port, or with 0 for ports without one of their own.
func (h *modeHistory) at(port uint16) policy.Mode {
	mode, _ := h.current.At(port)
	for _, modes := range h.earlier {
		if was, _ := modes.At(port); mode == policy.Disable && was != policy.Disable {
			return policy.Permissive
		}
	}
	return mode
}

// keepTransports returns next with the MTLS marks that its endpoints had in previous, or nil if none differs.
func keepTransports(previous, next *mesh.Destination) *mesh.Destination {
	type key struct {
		address, cluster string
		port             uint16
	}
	was := map[key]bool{}
	for _, p := range previous.Ports {
		for _, e := range p.Endpoints {
			was[key{e.Address, e.Cluster, e.Port}] = e.MTLS
		}
	}
	out := *next
	differs := false
	out.Ports = slices.Clone(next.Ports)
	for i := range out.Ports {
		endpoints := slices.Clone(out.Ports[i].Endpoints)
		for j, e := range endpoints {
			if mtls, known := was[key{e.Address, e.Cluster, e.Port}]; known && mtls != e.MTLS {
				endpoints[j].MTLS = mtls
				differs = true
			}
		}
		out.Ports[i].Endpoints = endpoints
	}
	if !differs {
		return nil
	}
	// An endpoint that is still reached by mTLS must still be covered by the names.
	out.Identities = collect.Distinct(slices.Concat(previous.Identities, next.Identities))
	return &out
}
