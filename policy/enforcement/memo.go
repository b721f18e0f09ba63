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

// Memo limits the time that a server spends on surveys of all pods to 2%. Small surveys are always fresh.
type Memo[T any] struct {
	mu    sync.Mutex // guards the rest
	value T
	until time.Time
	of    []any // the inputs of value; see Of
}

// Get returns a recent result of survey, which callers must not change.
func (m *Memo[T]) Get(survey func() T) T { return m.Of(nil, survey) }

// Of is like Get, but also keeps the result for as long as the inputs are equal. They are comparable values that stand
// for all that survey reads.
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
