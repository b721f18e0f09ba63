package naming

import (
	"fmt"
	"strings"
)

// CheckName checks the name of a service: a namespace, a slash, and the service's name there. For a service outside of
// Kubernetes that name is its host, as in "payments/api.example.com" or "payments/*.example.com".
func CheckName(s string) error {
	ns, name, ok := strings.Cut(s, "/")
	if !ok {
		return fmt.Errorf("service %.80q must be NAMESPACE/NAME, such as shop/cart", s)
	}
	if !isLabel(ns) {
		return fmt.Errorf(
			"service %.80q: the namespace must be 1 to 63 characters of a-z, 0-9 and '-', and must not start or "+
				"end with '-'", s)
	}
	host := strings.TrimPrefix(name, "*.")
	if len(name) > 253 || host == "" {
		return fmt.Errorf("service %.80q: the name has %d bytes; it must have 1 to 253", s, len(name))
	}
	for label := range strings.SplitSeq(host, ".") {
		if !isLabel(label) {
			return fmt.Errorf("service %.80q: the name must be a lower-case DNS name, "+
				"such as cart, api.example.com or *.example.com", s)
		}
	}
	return nil
}

// isLabel reports whether s is a DNS label. It also accepts '_', which occurs in ServiceEntry hosts.
func isLabel(s string) bool {
	if s == "" || len(s) > 63 || s[0] == '-' || s[len(s)-1] == '-' {
		return false
	}
	for i := 0; i < len(s); i++ {
		c := s[i]
		letter := 'a' <= c && c <= 'z'
		digit := '0' <= c && c <= '9'
		if !letter && !digit && c != '-' && c != '_' {
			return false
		}
	}
	return true
}
