package syncwire

import "strings"

// MaxServiceName is the limit of a service's name, in bytes.
const MaxServiceName = 320

// ValidService reports whether name has the form NAMESPACE/NAME.
func ValidService(name string) bool {
	ns, rest, ok := strings.Cut(name, "/")
	invalid := func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '/' }
	return ok && len(name) <= MaxServiceName && ns != "" && rest != "" && !strings.ContainsFunc(ns+rest, invalid)
}
