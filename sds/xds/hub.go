package xds

import "sync"

// Hub lets many waiters wait for the same channel without a goroutine each. A node agent has thousands of mostly idle
// streams, and a goroutine's stack is the most expensive part of one. The zero value is ready, and it is safe for
// concurrent use.
type Hub struct {
	mu sync.Mutex // guards groups, their members, and the waiters' group
	// groups has one entry, and one goroutine, per channel being waited for.
	groups map[<-chan struct{}]*group
}

// group is the waiters of one channel.
type group struct {
	members map[*Waiter]struct{}
	empty   chan struct{} // closed when the last member has left
}

// Waiter has its Wake function called, in a new goroutine, when the channel that it waits for is closed.
type Waiter struct {
	Wake func()

	channel <-chan struct{}
	group   *group
}

// Wait makes w wait for c instead of its previous channel. It is woken immediately if c is already closed, and only
// once for the same c.
func (h *Hub) Wait(w *Waiter, c <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if w.channel == c && w.group != nil {
		return
	}
	h.leave(w)
	g := h.groups[c]
	if g == nil {
		if h.groups == nil {
			h.groups = make(map[<-chan struct{}]*group)
		}
		g = &group{make(map[*Waiter]struct{}), make(chan struct{})}
		h.groups[c] = g
		go h.watch(c, g)
	}
	g.members[w] = struct{}{}
	w.channel = c
	w.group = g
}

// Leave cancels the wait. A call of Wake that has already started may still be running.
func (h *Hub) Leave(w *Waiter) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leave(w)
}

func (h *Hub) leave(w *Waiter) {
	g := w.group
	if g == nil {
		return
	}
	delete(g.members, w)
	if len(g.members) == 0 && h.groups[w.channel] == g {
		delete(h.groups, w.channel)
		close(g.empty)
	}
	w.group = nil
}

// watch wakes a group's members when c is closed. It returns early if they have all left.
func (h *Hub) watch(c <-chan struct{}, g *group) {
	select {
	case <-c:
	case <-g.empty:
		return
	}
	h.mu.Lock()
	members := g.members
	g.members = nil
	if h.groups[c] == g {
		delete(h.groups, c)
	}
	h.mu.Unlock()
	for w := range members {
		go w.Wake()
	}
}
