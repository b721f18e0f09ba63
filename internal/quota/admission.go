package quota

import "slices"

// Admission admits the objects of one namespace, oldest first, up to the first one that does not fit. The result depends
// only on the objects, not on the order of their changes, so every replica admits the same ones. It is not safe for
// concurrent use.
type Admission[T any] struct {
	Limit Cost
	// ByAge orders different objects strictly. Neither its result nor that of Cost may change while an object is held.
	ByAge func(x, y *T) int
	Cost  func(*T) Cost

	objects []*T // oldest first
	within  int  // how many of them are admitted
	used    Cost // by those
}

// All returns the objects, oldest first. Like Admitted and Refused, it is valid until the next change.
func (l *Admission[T]) All() []*T { return l.objects }

// Admitted returns the objects that fit.
func (l *Admission[T]) Admitted() []*T { return l.objects[:l.within] }

// Refused returns the objects that do not fit.
func (l *Admission[T]) Refused() []*T { return l.objects[l.within:] }

// Used returns the cost of the admitted objects.
func (l *Admission[T]) Used() Cost { return l.used }

// Admits reports whether an object that the admission holds fits.
func (l *Admission[T]) Admits(x *T) bool {
	return l.within == len(l.objects) || l.ByAge(x, l.objects[l.within]) < 0
}

// Replace exchanges old, which the admission holds, for updated. Either may be nil. It calls moved for each object that
// stops or starts being admitted, including those two, and in an order that never exceeds the limit. moved must not use
// the admission.
func (l *Admission[T]) Replace(old, updated *T, moved func(x *T, admitted bool)) {
	if old == updated {
		return
	}
	// Take the old object off the admitted ones.
	var i int
	if old != nil {
		if i, _ = slices.BinarySearchFunc(l.objects, old, l.ByAge); i < l.within {
			l.within--
			l.used = l.used.Minus(l.Cost(old))
			moved(old, false)
		}
	}
	// Update the list. Afterwards i is the index of the new object.
	switch {
	case updated == nil:
		l.objects = slices.Delete(l.objects, i, i+1)
	case old != nil && l.ByAge(old, updated) == 0: // an update, which needs to move no other object
		l.objects[i] = updated
	default:
		if old != nil {
			l.objects = slices.Delete(l.objects, i, i+1)
		}
		if i = len(l.objects); i > 0 && l.ByAge(updated, l.objects[i-1]) < 0 { // usually it is the newest
			i, _ = slices.BinarySearchFunc(l.objects, updated, l.ByAge)
		}
		l.objects = slices.Insert(l.objects, i, updated)
	}
	// If the new object is among the admitted ones, it may displace the newest of them, or not fit itself.
	if updated != nil && i < l.within {
		l.within++
		l.used = l.used.Plus(l.Cost(updated))
		for !l.used.Within(l.Limit) {
			last := l.objects[l.within-1]
			l.within--
			l.used = l.used.Minus(l.Cost(last))
			if last != updated {
				moved(last, false)
			}
		}
		if i < l.within {
			moved(updated, true)
		}
	}
	// Admit the refused objects that fit now.
	for _, next := range l.Refused() {
		used := l.used.Plus(l.Cost(next))
		if !used.Within(l.Limit) {
			return
		}
		l.within++
		l.used = used
		moved(next, true)
	}
}
