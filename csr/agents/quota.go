package agents

// quota limits what streams use, in total and per place (see Caller.Place), so that one caller cannot crowd out the
// others. It is not safe for concurrent use.
type quota struct {
	limit, keyLimit int

	used  int
	byKey map[string]int
}

func newQuota(limit, keyLimit int) quota {
	return quota{limit: limit, keyLimit: keyLimit, byKey: map[string]int{}}
}

// available returns how much more a place may use.
func (q *quota) available(quotaKey string) int {
	return min(q.limit-q.used, q.keyLimit-q.byKey[quotaKey])
}

// add charges n to a place. A negative n releases it.
func (q *quota) add(quotaKey string, n int) {
	q.used += n
	q.byKey[quotaKey] += n
	if q.byKey[quotaKey] == 0 {
		delete(q.byKey, quotaKey)
	}
}
