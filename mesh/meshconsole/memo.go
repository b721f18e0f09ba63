package meshconsole

import "sync"

// memo keeps what was parsed from the last response, because little of it changes between two pages.
type memo[T any] struct {
	mu       sync.Mutex
	settings string       // those with which parsed was made
	parsed   map[string]T // by input
}

// parse returns the result for each distinct input, in order, and calls the function parse only for inputs that the
// last call did not have. settings must include all else that the results depend on, because a change of it empties the
// memo. The results are shared, and must not be changed.
func (m *memo[T]) parse(settings string, inputs [][]byte, parse func([]byte) T) []T {
	m.mu.Lock()
	defer m.mu.Unlock()
	if settings != m.settings {
		m.settings = settings
		m.parsed = nil
	}
	all := make([]T, 0, len(inputs))
	next := make(map[string]T, len(inputs))
	for _, data := range inputs {
		if _, repeated := next[string(data)]; repeated {
			continue
		}
		result, known := m.parsed[string(data)]
		if !known {
			result = parse(data)
		}
		all = append(all, result)
		next[string(data)] = result
	}
	m.parsed = next
	return all
}
