package phases

import (
	"fmt"

	"github.com/chancery-project/chancery/ca/document"
)

// Action is a side effect that the caller of Next must perform.
type Action struct {
	Make  *Make  // nil if nothing is to be created
	Event string // for the server log and the audit log; may be empty
}

// Make requests the successor's keys and certificates. The caller adds them to the document as prepared, in one change.
type Make struct {
	Root  bool   // create a root and an issuer under it
	Under string // otherwise, create an issuer under the root with this ID
}

func newEvent(r *document.Rotation, format string, args ...any) Action {
	return Action{Event: describe(r) + ": " + fmt.Sprintf(format, args...)}
}
