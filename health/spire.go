package health

// SPIRE describes the followed bundle of a SPIRE deployment in the same trust domain.
type SPIRE struct {
	Roots    int      `json:"roots"`
	JWTKeys  int      `json:"jwtKeys"`
	Problems []string `json:"problems,omitempty"`
}

func judgeSPIRE(s *SPIRE) (all []Finding) {
	if s == nil {
		return nil
	}
	for _, p := range s.Problems {
		all = append(all, Found("spire.trust", Warning, "the move from SPIRE", "is at risk: %s", p))
	}
	return all
}
