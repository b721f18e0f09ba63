package board

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/lists"
)

// Lagging returns the replicas in all that have not reported that they can read a document format, including those
// without a note. Writing that format would lock them out.
func Lagging(all []string, notes []Note, format int) []string {
	return lists.Filter(all, func(name string) bool {
		return !slices.ContainsFunc(notes, func(n Note) bool { return n.Replica == name && n.Format >= format })
	})
}

// CheckFormat returns an error if storing a changed document would lock out a live replica that cannot read its format.
// Call it last in a change, while next.Format is still that of the stored document.
func (b *Board) CheckFormat(next *document.Document) error {
	need := next.Needs()
	if need <= next.Format {
		return nil
	}
	var others []string
	for _, l := range next.Live() {
		if l.Replica != b.config.Replica {
			others = append(others, l.Replica)
		}
	}
	if old := Lagging(others, b.All(), need); len(old) > 0 {
		return fmt.Errorf("replica %s has not reported support for document format %d: upgrade every server first, "+
			"or run `chancery replica forget NAME` for one that is gone for good", strings.Join(old, ", "), need)
	}
	return nil
}

// OnlyExited is unused.
const OnlyExited = " [exited]"
