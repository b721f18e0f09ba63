package status

// Phases returns the phases of a rotation of a kind, or of a migration, in order.
func Phases(kind string, shared bool) []string {
	switch {
	case shared: // a migration or a partial rotation
		return []string{"prepare", "distribute", "issue", "activate", "reissue", "retire"}
	case kind == "issuer": // the root stays, so nothing leaves the bundle
		return []string{"prepare", "distribute", "activate", "reissue"}
	}
	return []string{"prepare", "distribute", "activate", "reissue", "retire"}
}
