package compare

import (
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// This file narrows down which shapes (see shapes.go) can match the same request. Each condition is reduced to stems on
// axes: the path /api/* has the stem "/api/" on the path read forward, and the host *.example has the stem "elpmaxe."
// on the host read backward. Two shapes whose stems on one axis cannot start the same text do not overlap.

// overlapIndex finds the shapes that may match the same request as another, without comparing every pair. It groups
// them by the kinds of axes that they constrain, because each group may be told apart on a different one.
type overlapIndex []*overlaps

func newOverlapIndex(list []*shape) (index overlapIndex) {
	groups := map[string]*overlaps{}
	for _, h := range list {
		stems := stemsOf(h.clause)
		var kinds []string
		for a := range stems {
			kinds = append(kinds, fmt.Sprint(a.field, a.backward, a.segment))
		}
		slices.Sort(kinds)
		key := strings.Join(kinds, ",")
		if groups[key] == nil {
			groups[key] = &overlaps{axes: map[axis][]stem{}, free: map[axis][]int{}, constrained: map[axis]int{}}
			index = append(index, groups[key])
		}
		groups[key].add(h, stems)
	}
	for _, o := range index {
		o.sort()
	}
	return index
}

// with returns the shapes that may match a request which also matches a clause. It may return too many, never too few.
func (index overlapIndex) with(clause policy.Clause) (out []*shape) {
	stems := stemsOf(clause)
	for _, o := range index {
		out = append(out, o.with(stems)...)
	}
	return out
}

// overlaps is one group of an overlapIndex.
type overlaps struct {
	list []*shape
	axes map[axis][]stem // sorted by text
	// free caches the shapes that an axis does not constrain.
	free map[axis][]int
	// constrained counts the shapes that an axis does constrain.
	constrained map[axis]int
}

// axis is one field, read from its start or from its end, or one segment of the path.
type axis struct {
	field    policy.Field
	key      string
	backward bool
	segment  int // from 1
}

// stem is how the text of a field must start on an axis. If closed, it is the whole text.
type stem struct {
	text   string
	closed bool
	shape  int // the position in overlaps.list
}

func (o *overlaps) add(h *shape, axes map[axis][]stem) {
	for a, stems := range axes {
		o.constrained[a]++
		for _, s := range stems {
			s.shape = len(o.list)
			o.axes[a] = append(o.axes[a], s)
		}
	}
	o.list = append(o.list, h)
}

// sort orders each axis by text, with open stems before closed ones.
func (o *overlaps) sort() {
	rank := map[bool]int{true: 1}
	for _, stems := range o.axes {
		slices.SortFunc(stems, func(a, b stem) int {
			if a.text == b.text {
				return rank[a.closed] - rank[b.closed]
			}
			return strings.Compare(a.text, b.text)
		})
	}
}

// stemsOf returns the stems of each axis that a clause constrains. A request needs one stem of each.
func stemsOf(clause policy.Clause) map[axis][]stem {
	out := map[axis][]stem{}
	for _, m := range clause {
		key := strings.Join(m.Key, "\x00")
		axes := []axis{{m.Field, key, false, 0}, {m.Field, key, true, 0}}
		for i := 1; i <= maxSegments && m.Field == policy.FieldPath; i++ {
			axes = append(axes, axis{field: m.Field, segment: i})
		}
		for _, a := range axes {
			stems := collect.Map(m.Values, func(v policy.Value) stem { return stemOf(a, inOneSpelling(&m, v)) })
			if len(stems) > 0 && !slices.Contains(stems, stem{}) {
				out[a] = stems
			}
		}
	}
	return out
}

// inOneSpelling returns a method or a host in lower case, and the host as only its name. A restriction matches all its
// spellings, so values that differ only in those may overlap.
func inOneSpelling(m *policy.Match, v policy.Value) policy.Value {
	switch m.Attribute() {
	case policy.FieldHost:
		v.Text, _, _ = policy.SplitHost(strings.ToLower(v.Text))
		if v.Type == policy.Suffix && strings.Trim(v.Text, "0123456789") == "" { // it may be the end of a port
			v.Text = ""
		}
	case policy.FieldMethod:
		v.Text = strings.ToLower(v.Text)
	}
	return v
}

// stemOf returns the zero stem if the value does not constrain the axis.
func stemOf(a axis, v policy.Value) stem {
	var s stem
	backward := a.backward
	switch {
	case a.segment > 0:
		return segmentOf(v, a.segment)
	case v.Type == policy.Network && !backward:
		// A network becomes a text with one byte for its family and one for each bit of its prefix.
		bytes := v.Net.Addr().AsSlice()
		bits := []byte{byte(len(bytes))}
		for i := range v.Net.Bits() {
			bits = append(bits, bytes[i/8]>>(7-i%8)&1)
		}
		return stem{text: string(bits)}
	case v.Type == policy.Exact:
		s = stem{text: v.Text, closed: true}
	case v.Type == policy.Prefix && !backward, v.Type == policy.Suffix && backward:
		s.text = v.Text
	case v.Type == policy.Template && backward:
		s.text = v.Text[strings.LastIndexByte(v.Text, '}')+1:]
	case v.Type == policy.Template:
		s.text, _, _ = strings.Cut(v.Text, "{")
	}
	if backward {
		s.text = reverse(s.text)
	}
	return s
}

// maxSegments is how many segments of a path have an axis.
const maxSegments = 6

// segmentOf returns the stem of one segment of a path, or the zero stem if the value leaves that segment open. After
// {**}, the positions of segments are unknown.
func segmentOf(v policy.Value, position int) stem {
	if v.Type != policy.Exact && v.Type != policy.Prefix && v.Type != policy.Template {
		return stem{}
	}
	n := position
	for segment := range strings.SplitSeq(v.Text, "/") {
		switch wild := v.Type == policy.Template && strings.Contains(segment, "{"); {
		case wild && (n == 0 || strings.Contains(segment, "**")):
			return stem{}
		case n == 0:
			// A prefix may end within its last segment.
			return stem{text: segment, closed: v.Type != policy.Prefix || strings.Count(v.Text, "/") > position}
		}
		n--
	}
	return stem{}
}

// with returns the shapes that are compatible with a clause's stems on the axis where the fewest are.
func (o *overlaps) with(axes map[axis][]stem) []*shape {
	var best [][]stem
	var on axis
	least := len(o.list)
	for a, stems := range axes {
		found := o.compatible(a, stems)
		n := len(o.list) - o.constrained[a] + collect.Sum(found, func(some []stem) int { return len(some) })
		if n < least {
			best = found
			on = a
			least = n
		}
	}
	if least == len(o.list) {
		return o.list
	}
	positions := slices.Clone(o.unconstrained(on))
	for _, some := range best {
		for _, s := range some {
			positions = append(positions, s.shape)
		}
	}
	return collect.Map(collect.Distinct(positions), func(i int) *shape { return o.list[i] })
}

// compatible returns the runs of an axis whose stems can start the same text as one of the given stems.
func (o *overlaps) compatible(a axis, stems []stem) [][]stem {
	all := o.axes[a]
	var out [][]stem
	add := func(text string, in func(stem) bool) {
		rest := all[sort.Search(len(all), func(i int) bool { return all[i].text >= text }):]
		if len(rest) > 0 && in(rest[0]) {
			out = append(out, rest[:sort.Search(len(rest), func(i int) bool { return !in(rest[i]) })])
		}
	}
	for _, s := range stems {
		for n := 1; n < len(s.text); n++ {
			add(s.text[:n], func(x stem) bool { return !x.closed && x.text == s.text[:n] })
		}
		add(s.text, func(x stem) bool { return x.text == s.text || (!s.closed && strings.HasPrefix(x.text, s.text)) })
	}
	return out
}

// unconstrained returns the positions of the shapes that have no stem on an axis, and so are compatible with any.
func (o *overlaps) unconstrained(a axis) []int {
	free, ok := o.free[a]
	if !ok {
		has := make([]bool, len(o.list))
		for _, s := range o.axes[a] {
			has[s.shape] = true
		}
		for i := range has {
			if !has[i] {
				free = append(free, i)
			}
		}
		o.free[a] = free
	}
	return free
}
