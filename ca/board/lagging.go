package board

import "slices"

// Lagging returns the replicas in all that have not reported that they can read a document format, including those
// without a note. Writing that format would lock them out.
func Lagging(all []string, notes []Note, format int) []string {
	var less []string
	for _, name := range all {
		if !slices.ContainsFunc(notes, func(n Note) bool { return n.Replica == name && n.Format >= format }) {
			less = append(less, name)
		}
	}
	return less
}
