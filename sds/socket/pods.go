package socket

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/collect"
)

// maxPerPod limits the connections of one pod, so that it cannot exhaust the agent's file descriptors.
const maxPerPod = 256

// Pods tracks connections by pod. It is safe for concurrent use.
type Pods struct {
	// Of returns the UID of a peer's pod. It is called once per connection.
	Of func(Peer) (string, error)
	// InOwnPod reports whether a peer runs in the agent's pod, as the CSI driver does. Optional.
	InOwnPod func(Peer) bool

	mu    sync.Mutex
	conns map[string][]*peerConn
}

// Disconnect closes all connections of a pod.
func (p *Pods) Disconnect(uid string) {
	p.mu.Lock()
	conns := slices.Clone(p.conns[uid])
	p.mu.Unlock()
	for _, c := range conns {
		c.Close()
	}
}

// attributeVolume lets the CSI driver connect for another pod, which it names in its address. A process in the agent's
// pod can already read every key of the node.
func (p *Pods) attributeVolume(peer *Peer, address net.Addr) {
	uid, named := delivery.VolumePod(address)
	if !named {
		return
	}
	if p.InOwnPod == nil || !p.InOwnPod(*peer) {
		peer.PodError = errors.New("only the agent's own pod may connect for a volume")
		return
	}
	peer.PodUID = uid
	peer.PodError = nil
	peer.Volume = true
	peer.Start = unknownStart()
}

func (p *Pods) enter(c *peerConn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	uid := c.peer.PodUID
	if len(p.conns[uid]) >= maxPerPod {
		return fmt.Errorf("pod %s already has %d connections", uid, maxPerPod)
	}
	p.conns = collect.Put(p.conns, uid, append(p.conns[uid], c))
	return nil
}

func (p *Pods) leave(c *peerConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	uid := c.peer.PodUID
	p.conns[uid] = slices.DeleteFunc(p.conns[uid], func(o *peerConn) bool { return o == c })
	if len(p.conns[uid]) == 0 {
		delete(p.conns, uid)
	}
}
