package health

// JWT describes a server's keys for JWT-SVIDs.
type JWT struct {
	ActiveKey string `json:"activeKey,omitempty"`
	Error     string `json:"error,omitempty"`   // why no token can be signed
	Stalled   string `json:"stalled,omitempty"` // why a key rotation does not proceed
}

func judgeJWT(j *JWT, at moment) (all []Finding) {
	if j == nil {
		return nil
	}
	if e := j.Error; e != "" {
		all = append(all, Found("jwt.failing", at.unlessStarting(Critical), "JWT-SVIDs", "cannot be signed: %s", e))
	}
	if e := j.Stalled; e != "" {
		all = append(all, Found("jwt.stalled", Warning, "JWT key rotation", "is stalled: %s", e))
	}
	return all
}
