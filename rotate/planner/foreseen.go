package planner

import (
	"fmt"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
)

// foreseen collects waits. One without Until or Lasts has no known end.
type foreseen []*wait.Wait

// add appends a wait, and returns it so that the caller can set more fields.
func (f *foreseen) add(phase document.Phase, gate, format string, args ...any) *wait.Wait {
	w := &wait.Wait{Phase: string(phase), Gate: gate, Why: fmt.Sprintf(format, args...)}
	*f = append(*f, w)
	return w
}
