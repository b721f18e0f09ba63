package replica

import (
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
)

// Notable returns the newest version whose mark is worth a message to every agent. Later ones have only added or
// updated rows; agents learn their marks with the next message.
func (h *Hold) Notable() uint64 { return h.notable.Load() }

// notable reports whether next changes more than rows, or removes a machine or a registration.
func notable(before, next *document.Document) bool {
	if before.Rows == nil || next.Rows == nil {
		return true
	}
	a, b := *before, *next
	b.Version, b.Previous, b.Before, b.By, b.Rows = a.Version, a.Previous, a.Before, a.By, a.Rows
	return !reflect.DeepEqual(a, b) || slices.ContainsFunc(next.Rows.Pending, func(c document.RowChange) bool {
		return c.Version > before.Version && c.Value == nil &&
			(strings.HasPrefix(c.Key, document.MachinePrefix) || strings.HasPrefix(c.Key, document.RegistrationPrefix))
	})
}
