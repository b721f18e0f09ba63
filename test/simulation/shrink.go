package simulation

import "slices"

// Shrink returns a shorter script for which fails is still true. It removes ever smaller runs of steps, and then parts
// of the world. A seed repeats the steps but not Go's scheduling, so the result of fails may vary; that only makes the
// script longer than it could be.
func Shrink(s Script, fails func(Script) bool) Script {
	for size := (len(s.Steps) + 1) / 2; size > 0; size /= 2 {
		for end := len(s.Steps); end > 0; end -= size {
			shorter := Script{s.Layout, slices.Concat(s.Steps[:max(0, end-size)], s.Steps[end:])}
			if fails(shorter) {
				s = shorter
			}
		}
	}
	for _, simplify := range []func(*Layout){
		func(l *Layout) { l.Peer = false },
		func(l *Layout) { l.Sibling = false },
		func(l *Layout) { l.Undeclared = false },
		func(l *Layout) { l.Clusters = min(l.Clusters, 1) },
		func(l *Layout) { l.Clusters = 0 },
		func(l *Layout) { l.Replicas = 0 },
		func(l *Layout) {
			l.Source = "sealed"
			l.Sibling = false
		},
	} {
		simpler := s
		simplify(&simpler.Layout)
		if simpler.Layout != s.Layout && fails(simpler) {
			s = simpler
		}
	}
	return s
}
