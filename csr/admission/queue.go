package admission

import (
	"container/heap"
	"iter"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/random"
)

// maxServed limits the keys recorded as served in a round. Beyond it the round ends early: with so many keys, serving
// one twice hardly delays the others.
const maxServed = 20_000

// sampleSize is how many queued items are examined to choose one to evict.
const sampleSize = 16

// Queue is a fair queue with two levels of keys: nodes, and identities on a node. It is not safe for concurrent use.
//
// Each round serves every node with queued items once, and a node's identities take turns in the same way. Within a
// round, the earliest due time goes first. Rounds bound what one caller can take from the others, however much it
// queues and whatever due time it claims. Strict priority would let a flood of urgent requests starve everyone else;
// plain round-robin would let an SVID expire while callers with hours left are served.
//
// The queue has no size limit. Its user enforces one, with GivesWay.
type Queue[T any] struct {
	nodes level[T]
	all   []*Item[T] // in no order
	count uint64     // items pushed so far; breaks ties between equal due times
}

// Item is a queued request.
type Item[T any] struct {
	Value          T
	node, identity string
	due            time.Time
	number         uint64 // its position in the order of arrival
	heapIndex      int    // in its identity's heap
	allIndex       int    // in Queue.all
}

// NewQueue returns an empty queue.
func NewQueue[T any]() *Queue[T] { return &Queue[T]{} }

// Nodes returns how many nodes have items.
func (q *Queue[T]) Nodes() int { return len(q.nodes.order) }

// Push adds an item of an identity on a node.
func (q *Queue[T]) Push(node, identity string, due time.Time, value T) *Item[T] {
	q.count++
	item := &Item[T]{Value: value, node: node, identity: identity, due: due, number: q.count}
	n := q.nodes.entry(node)
	if n.identities == nil {
		n.identities = new(level[T])
	}
	i := n.identities.entry(identity)
	heap.Push(&i.items, item)
	n.count++
	n.identities.pushOrFix(i)
	q.nodes.pushOrFix(n)
	item.allIndex = len(q.all)
	q.all = append(q.all, item)
	return item
}

// Next removes and returns the next item, or nil if the queue is empty.
func (q *Queue[T]) Next() *Item[T] {
	if len(q.nodes.order) == 0 {
		return nil
	}
	n := q.nodes.order[0]
	i := n.identities.order[0]
	item := i.items[0]
	n.identities.serve(i)
	q.nodes.serve(n)
	q.Remove(item)
	return item
}

// peek returns the item that Next would return.
func (q *Queue[T]) peek() *Item[T] {
	if len(q.nodes.order) == 0 {
		return nil
	}
	return q.nodes.order[0].first()
}

// Remove removes an item that is in the queue.
func (q *Queue[T]) Remove(item *Item[T]) {
	n := q.nodes.byKey[item.node]
	i := n.identities.byKey[item.identity]
	heap.Remove(&i.items, item.heapIndex)
	n.count--
	last := len(q.all) - 1
	q.all[item.allIndex] = q.all[last]
	q.all[item.allIndex].allIndex = item.allIndex
	q.all[last] = nil
	q.all = q.all[:last]
	if len(i.items) > 0 {
		n.identities.pushOrFix(i)
	} else {
		n.identities.drop(i)
	}
	if len(n.identities.order) > 0 {
		q.nodes.pushOrFix(n)
	} else {
		q.nodes.drop(n)
	}
	if len(q.nodes.order) == 0 { // empty: reset the rounds and release the maps, which never shrink
		q.nodes = level[T]{}
		q.all = nil
	}
}

// GivesWay returns the item to evict from a full queue for a new request with this node and due time, or nil if the new
// request should be rejected. A node with many items yields to one with few, so that filling the queue locks no one
// out; otherwise a late due time yields to an early one. It examines a small random sample, which mostly hits crowded
// nodes and whose worst item is among the worst overall.
func (q *Queue[T]) GivesWay(node string, due time.Time) *Item[T] {
	if len(q.all) == 0 {
		return nil
	}
	// crowd and due describe the worst candidate so far. At first that is the new request, which adds 1 to its node.
	crowd := 1
	if n := q.nodes.byKey[node]; n != nil {
		crowd += n.count
	}
	var worst *Item[T]
	for range sampleSize {
		item := q.all[random.N(len(q.all))]
		n := q.nodes.byKey[item.node].count
		if crowded(n, crowd) || (!crowded(crowd, n) && item.due.After(due)) {
			worst = item
			crowd = n
			due = item.due
		}
	}
	return worst
}

// crowded reports whether a node with n items has far more than a node with other items.
func crowded(n, other int) bool { return n > 2*other+8 }

// All returns all items, in no order.
func (q *Queue[T]) All() iter.Seq[*Item[T]] { return slices.Values(q.all) }

// level is a set of keys that take turns.
type level[T any] struct {
	order  entries[T] // a heap
	byKey  map[string]*entry[T]
	round  uint64              // the round in progress
	served map[string]struct{} // keys that were served in this round, even if they have no items left
}

// entry is a node or an identity that has items.
type entry[T any] struct {
	key        string
	round      uint64    // in which it is next served
	heapIndex  int       // in the heap; -1 until it is inserted
	count      int       // of a node: items of all its identities
	identities *level[T] // set only for a node
	items      items[T]  // set only for an identity
}

// first returns the item that the entry's next turn would serve.
func (e *entry[T]) first() *Item[T] {
	if e.identities != nil {
		return e.identities.order[0].first()
	}
	return e.items[0]
}

// entry returns the entry of a key. A key that was already served in this round joins the next one; otherwise a caller
// that retries at once could starve those that are due later.
func (l *level[T]) entry(key string) *entry[T] {
	if e := l.byKey[key]; e != nil {
		return e
	}
	e := &entry[T]{key: key, round: l.round, heapIndex: -1}
	if _, over := l.served[key]; over {
		e.round++
	}
	l.byKey = collect.Put(l.byKey, key, e)
	return e
}

// pushOrFix adds a new entry to the heap, or restores the order after an entry has changed.
func (l *level[T]) pushOrFix(e *entry[T]) {
	if e.heapIndex < 0 {
		heap.Push(&l.order, e)
		return
	}
	heap.Fix(&l.order, e.heapIndex)
}

func (l *level[T]) drop(e *entry[T]) {
	heap.Remove(&l.order, e.heapIndex)
	delete(l.byKey, e.key)
}

// serve records that the first entry is served. Its position is stale until the item is removed.
func (l *level[T]) serve(e *entry[T]) {
	if e.round > l.round || len(l.served) >= maxServed { // the previous round is complete
		l.round = e.round
		clear(l.served)
	}
	l.served = collect.Put(l.served, e.key, struct{}{})
	e.round = l.round + 1
}

// entries is a heap ordered by round, then by due time.
type entries[T any] []*entry[T]

func (h entries[T]) Len() int { return len(h) }
func (h entries[T]) Less(a, b int) bool {
	if h[a].round != h[b].round {
		return h[a].round < h[b].round
	}
	return h[a].first().before(h[b].first())
}
func (h entries[T]) Swap(a, b int) {
	h[a], h[b] = h[b], h[a]
	h[a].heapIndex = a
	h[b].heapIndex = b
}
func (h *entries[T]) Push(x any) {
	e := x.(*entry[T])
	e.heapIndex = len(*h)
	*h = append(*h, e)
}
func (h *entries[T]) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return e
}

func (i *Item[T]) before(j *Item[T]) bool {
	if !i.due.Equal(j.due) {
		return i.due.Before(j.due)
	}
	return i.number < j.number
}

// items is a heap of one identity's items.
type items[T any] []*Item[T]

func (h items[T]) Len() int           { return len(h) }
func (h items[T]) Less(a, b int) bool { return h[a].before(h[b]) }
func (h items[T]) Swap(a, b int) {
	h[a], h[b] = h[b], h[a]
	h[a].heapIndex = a
	h[b].heapIndex = b
}
func (h *items[T]) Push(x any) {
	i := x.(*Item[T])
	i.heapIndex = len(*h)
	*h = append(*h, i)
}
func (h *items[T]) Pop() any {
	last := len(*h) - 1
	i := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return i
}
