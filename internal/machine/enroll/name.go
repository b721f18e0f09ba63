package enroll

import "regexp"

var validName = regexp.MustCompile(`^[A-Za-z0-9][\w.-]{0,127}$`)

// ValidName reports whether a machine, a group or a method may have the name.
func ValidName(name string) bool { return validName.MatchString(name) }
