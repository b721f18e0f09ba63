package socket

import (
	"fmt"
	"slices"
	"sync"
)

// maxPerPod limits the connections of one pod, so that it cannot exhaust the agent's file descriptors.
const maxPerPod = 256

// Pods tracks connections by pod. It is safe for concurrent use.
type Pods struct {
	// Of returns the UID of a peer's pod. It is called once per connection.
	Of func(Peer) (string, error)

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

func (p *Pods) enter(c *peerConn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	uid := c.peer.PodUID
	if len(p.conns[uid]) >= maxPerPod {
		return fmt.Errorf("pod %s already has %d connections", uid, maxPerPod)
	}
	if p.conns == nil {
		p.conns = map[string][]*peerConn{}
	}
	p.conns[uid] = append(p.conns[uid], c)
	return nil
}

func (p *Pods) leave(c *peerConn) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	uid := c.peer.PodUID
	p.conns[uid] = slices.DeleteFunc(p.conns[uid], func(o *peerConn) bool { return o == c })
	if len(p.conns[uid]) == 0 {
		delete(p.conns, uid)
	}
}
