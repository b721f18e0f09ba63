package ads

import (
	"reflect"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// When a port switches to or from DISABLE, its proxy and its clients' proxies learn of it in no particular order. Two
// delays prevent lost requests. Clients keep their old transport for clientDelay, which gives the server time to accept
// the new one. The server keeps accepting mTLS for serverDelay, which gives the clients time to stop using it.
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

// set records the current modes. A change keeps the previous ones, and restarts the delay.
func (h *modeHistory) set(modes *policy.PeerModes) {
	if h.current != nil && !reflect.DeepEqual(h.current, modes) {
		h.earlier = append(h.earlier, h.current)
		h.expired = time.After(serverDelay)
	}
	h.current = modes
}

func (h *modeHistory) all() []*policy.PeerModes { return append(slices.Clip(h.earlier), h.current) }

// at returns the mode to configure for a port. Port 0 stands for all ports without a mode of their own. A port that has
// just entered DISABLE stays PERMISSIVE, so that it still accepts mTLS.
func (h *modeHistory) at(port uint16) policy.Mode {
	mode, _ := h.current.At(port)
	for _, modes := range h.earlier {
		if previous, _ := modes.At(port); mode == policy.Disable && previous != policy.Disable {
			return policy.Permissive
		}
	}
	return mode
}

// keepTransports returns next with the values of MTLS that its endpoints had in previous, or nil if none differs.
func keepTransports(previous, next *mesh.Destination) *mesh.Destination {
	type key struct {
		address, cluster string
		port             uint16
	}
	hadMTLS := map[key]bool{}
	for _, p := range previous.Ports {
		for _, e := range p.Endpoints {
			hadMTLS[key{e.Address, e.Cluster, e.Port}] = e.MTLS
		}
	}
	out := *next
	differs := false
	out.Ports = slices.Clone(next.Ports)
	for i := range out.Ports {
		endpoints := slices.Clone(out.Ports[i].Endpoints)
		for j, e := range endpoints {
			if mtls, known := hadMTLS[key{e.Address, e.Cluster, e.Port}]; known && mtls != e.MTLS {
				endpoints[j].MTLS = mtls
				differs = true
			}
		}
		out.Ports[i].Endpoints = endpoints
	}
	if !differs {
		return nil
	}
	// An endpoint that is still reached by mTLS may have an identity that next no longer lists.
	out.Identities = collect.Distinct(slices.Concat(previous.Identities, next.Identities))
	return &out
}
