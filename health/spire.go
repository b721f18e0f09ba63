package health

// SPIRE describes the followed bundle of a SPIRE deployment in the same trust domain.
type SPIRE struct {
	Roots    int      `json:"roots"`
	JWTKeys  int      `json:"jwtKeys"`
	Problems []string `json:"problems,omitempty"`
}

func (s *State) judgeSPIRE() (all []Finding) {
	if s.SPIRE == nil {
		return nil
	}
	for _, p := range s.SPIRE.Problems {
		all = append(all, Found("spire.trust", Warning, "the move from SPIRE", "is at risk: %s", p))
	}
	return all
}
