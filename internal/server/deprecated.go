package server

// ForeignSecrets is ExternalSecrets.
//
// Deprecated: use ExternalSecrets.
func (s *Settings) ForeignSecrets() []string { return s.ExternalSecrets() }
