package enforcement

import (
	"slices"
	"sync"
	"time"
)

// A survey is reused for this many times its duration, unless it was quick.
const (
	reuseFactor = 50
	quickSurvey = 20 * time.Millisecond
	maxReuse    = time.Minute
)

// Memo caches the result of a survey of all pods, so that a server spends about 2% of its time on it at most. A survey
// that took 200 ms is reused for 10 s. One that took less than quickSurvey is always run again.
type Memo[T any] struct {
	mu    sync.Mutex // guards the rest
	value T
	until time.Time
	of    []any // the inputs of value; see Of
}

// Get returns a recent result of survey, which callers must not change.
func (m *Memo[T]) Get(survey func() T) T { return m.Of(nil, survey) }

// Of is like Get, but also keeps the result for as long as the inputs are equal. The inputs are comparable values, such
// as version numbers, that change whenever anything that survey reads does.
func (m *Memo[T]) Of(inputs []any, survey func() T) T {
	m.mu.Lock()
	defer m.mu.Unlock()
	if start := time.Now(); !start.Before(m.until) && (inputs == nil || !slices.Equal(inputs, m.of)) {
		m.value = survey()
		m.of = inputs
		if took := time.Since(start); took > quickSurvey {
			m.until = start.Add(min(reuseFactor*took, maxReuse))
		}
	}
	return m.value
}
