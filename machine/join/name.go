package join

import (
	"github.com/chancery-project/chancery/internal/text"
)

var validName = text.NewPattern(`^[A-Za-z0-9][\w.-]{0,127}$`)

// ValidName reports whether a machine, a group or a method may have the name.
func ValidName(name string) bool { return validName.MatchString(name) }
