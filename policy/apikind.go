package policy

// APIKind describes a kind of object in the Kubernetes API.
type APIKind struct {
	Group, Kind, Resource string
	// Versions are in order of preference.
	Versions []string
}
