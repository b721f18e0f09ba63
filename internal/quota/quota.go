// Package quota decides what fits into a namespace's limit. What one namespace uses never affects another.
//
// A component supplies the cost of its objects, and closes those that do not fit. It must not simply leave them out,
// because a missing object may be a denial. A Quota holds the sum of each namespace. An Admission also holds the objects,
// so that an older one can displace newer ones.
package quota

import "sync"

// Cost is an amount in the two parts that a limit can have. A part that a limit does not use is always 0.
type Cost struct{ Count, Bytes int }

// Plus returns the sum of two costs.
func (c Cost) Plus(d Cost) Cost { return Cost{c.Count + d.Count, c.Bytes + d.Bytes} }

// Minus returns the difference of two costs.
func (c Cost) Minus(d Cost) Cost { return Cost{c.Count - d.Count, c.Bytes - d.Bytes} }

// Max returns the larger of each part.
func (c Cost) Max(d Cost) Cost { return Cost{max(c.Count, d.Count), max(c.Bytes, d.Bytes)} }

// Within reports whether neither part exceeds a limit.
func (c Cost) Within(limit Cost) bool { return c.Count <= limit.Count && c.Bytes <= limit.Bytes }

// Quota holds what each namespace uses of a limit. K names a namespace. It is safe for concurrent use.
type Quota[K comparable] struct {
	Limit Cost // for each namespace; must not change after the first use

	mu   sync.Mutex
	used map[K]Cost // without zeros
}

// Used returns what a namespace is charged.
func (q *Quota[K]) Used(namespace K) Cost {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.used[namespace]
}

// Fits reports whether a namespace would be within the limit with a further cost.
func (q *Quota[K]) Fits(namespace K, more Cost) bool {
	return q.Used(namespace).Plus(more).Within(q.Limit)
}

// Add charges a cost even if it does not fit, and reports whether the namespace is still within the limit. For objects
// that are added oldest first, it therefore decides as an Admission does.
func (q *Quota[K]) Add(namespace K, c Cost) (within bool) {
	return q.update(namespace, func(used Cost) Cost { return used.Plus(c) }).Within(q.Limit)
}

// Take charges a cost only if it fits, so a smaller one may still fit afterwards.
func (q *Quota[K]) Take(namespace K, c Cost) (taken bool) {
	q.update(namespace, func(used Cost) Cost {
		if taken = used.Plus(c).Within(q.Limit); taken {
			return used.Plus(c)
		}
		return used
	})
	return taken
}

// Release ends a charge.
func (q *Quota[K]) Release(namespace K, c Cost) { q.Add(namespace, Cost{}.Minus(c)) }

// Set replaces all charges of a namespace.
func (q *Quota[K]) Set(namespace K, c Cost) { q.update(namespace, func(Cost) Cost { return c }) }

func (q *Quota[K]) update(namespace K, next func(used Cost) Cost) Cost {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.used == nil {
		q.used = map[K]Cost{}
	}
	used := next(q.used[namespace])
	if used == (Cost{}) {
		delete(q.used, namespace)
	} else {
		q.used[namespace] = used
	}
	return used
}

// Fullest returns the most that any namespace uses of each part. The capacity metrics report this.
func (q *Quota[K]) Fullest() (most Cost) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, used := range q.used {
		most = most.Max(used)
	}
	return most
}
