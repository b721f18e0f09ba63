package quota

import "github.com/chancery-project/chancery/internal/collect"

// Keyed limits an amount in total and per key, so that one caller cannot crowd out the others. It is not safe for
// concurrent use.
type Keyed struct {
	Limit, KeyLimit int

	Used  int
	ByKey map[string]int
}

// NewKeyed returns a quota of which nothing is used.
func NewKeyed(limit, keyLimit int) Keyed {
	return Keyed{Limit: limit, KeyLimit: keyLimit, ByKey: map[string]int{}}
}

// Available returns how much more a key may use.
func (q *Keyed) Available(key string) int { return min(q.Limit-q.Used, q.KeyLimit-q.ByKey[key]) }

// Add charges n to a key. A negative n releases it.
func (q *Keyed) Add(key string, n int) {
	q.Used += n
	collect.AddCount(q.ByKey, key, n)
}
