package fleet

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// A cluster's inventory tells its parent of the cluster's own federated peers, its machine IDs and its CA pin. The
// parent stores it in the document, because an admin's next command, or another cluster, may reach another replica.

const (
	// maxMachineBytes limits the compressed machine IDs of one cluster, and maxFleetMachineBytes those of all.
	maxMachineBytes      = 512 << 10
	maxFleetMachineBytes = 1 << 20
	// maxPeers leaves room for configured peers that have no bundle yet.
	maxPeers = 2 * document.MaxDomains
)

// inventory returns this cluster's inventory. If nothing has changed it returns the pointer last, so that callers can
// compare pointers.
func (f *Follower) inventory(last *document.Inventory, now time.Time) *document.Inventory {
	peers, endpoint := f.config.Federation.OwnPeers()
	next := document.Inventory{
		Reported: true, Peers: strings.Join(peers, " "), Endpoint: endpoint, Machines: f.config.Machines.packed(now),
		Pin: f.config.ownPin(f.config.Authority.Document().Of(f.config.Domain)),
	}
	if len(next.Machines) > maxMachineBytes {
		next.Machines = nil
		next.Omitted = true
	}
	if last != nil && last.Equal(next) {
		return last
	}
	return &next
}

// parseInventory returns the valid part of a request's inventory, or last if the request has none.
func parseInventory(data []byte, last document.Inventory) (v document.Inventory) {
	if len(data) == 0 {
		return last
	} else if json.Unmarshal(data, &v) != nil {
		return document.Inventory{}
	}
	peers := slices.DeleteFunc(strings.Fields(v.Peers), func(name string) bool {
		_, err := trust.ParseDomain(name)
		return err != nil
	})
	v.Reported = true
	v.Peers = strings.Join(peers[:min(len(peers), maxPeers)], " ")
	v.Pin, _ = endorsement.ParsePin(v.Pin)
	if _, err := unpackPaths(v.Machines); err != nil || len(v.Machines) > maxMachineBytes {
		v.Machines = nil
		v.Omitted = true
	}
	return v
}

// recordInventory stores the inventory of one server, and reports whether it has changed. limit is the document's size
// limit. The machine IDs of all clusters take at most an eighth of it, so that they never crowd out a CRL or a root.
func recordInventory(s *document.DomainState, k key, r *received, limit int64) bool {
	x := s.Downstream.Get(k.cluster, k.account)
	if r == nil || x == nil || !x.Forgotten.IsZero() {
		return false
	}
	v := r.inventory
	room := min(int(limit/8), maxFleetMachineBytes)
	for i := range s.Downstream {
		if other := &s.Downstream[i]; other != x {
			room -= len(other.Inventory.Machines)
		}
	}
	if len(v.Machines) > max(room, 0) {
		v.Machines = nil
		v.Omitted = true
	}
	if x.Join != nil && !x.Join.Joined() { // a late report of the CA that an admin has just replaced
		v.Pin = ""
	}
	changed := !x.Inventory.Equal(v)
	x.Inventory = v
	return changed
}
