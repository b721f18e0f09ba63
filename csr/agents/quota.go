package agents

// quota limits what streams use, in total and per place (see Caller.Place), so that one caller cannot crowd out the
// others. It is not safe for concurrent use.
type quota struct {
	limit, placeLimit int

	used    int
	byPlace map[string]int
}

func newQuota(limit, placeLimit int) quota {
	return quota{limit: limit, placeLimit: placeLimit, byPlace: map[string]int{}}
}

// available returns how much more a place may use.
func (q *quota) available(place string) int {
	return min(q.limit-q.used, q.placeLimit-q.byPlace[place])
}

// add charges n to a place. A negative n releases it.
func (q *quota) add(place string, n int) {
	q.used += n
	q.byPlace[place] += n
	if q.byPlace[place] == 0 {
		delete(q.byPlace, place)
	}
}
