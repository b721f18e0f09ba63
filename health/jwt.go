package health

// JWT describes a server's keys for JWT-SVIDs.
type JWT struct {
	ActiveKey string `json:"activeKey,omitempty"`
	Error     string `json:"error,omitempty"`   // why no token can be signed
	Stalled   string `json:"stalled,omitempty"` // why a key rotation does not proceed
}

func (s *State) judgeJWT() (all []Finding) {
	if s.JWT == nil {
		return nil
	}
	if e := s.JWT.Error; e != "" {
		all = append(all, Found("jwt.failing", s.unlessStarting(Critical), "JWT-SVIDs", "cannot be signed: %s", e))
	}
	if e := s.JWT.Stalled; e != "" {
		all = append(all, Found("jwt.stalled", Warning, "JWT key rotation", "is stalled: %s", e))
	}
	return all
}
