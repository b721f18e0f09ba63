package publish

import "time"

// The ConfigMap, in Linkerd's control namespace, from which its injector and control plane take the roots.
const (
	LinkerdConfigMap = "linkerd-identity-trust-roots"
	LinkerdKey       = "ca-bundle.crt"
)

// Holder is a pod whose Linkerd proxy read its roots at start, or the ConfigMap that new pods get them from.
type Holder struct {
	Namespace, Name string
	ConfigMap       bool
	Roots           []string // key IDs in hex, as the authority document names roots
	// Stale marks a proxy that reads the ConfigMap and started before its last change. Roots is then the current
	// contents, and the proxy's own are unknown.
	Stale bool
	// Started is when a proxy that reads the ConfigMap did so.
	Started time.Time
}
