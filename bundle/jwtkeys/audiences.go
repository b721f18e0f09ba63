package jwtkeys

import (
	"cmp"
	"fmt"
	"time"
)

// AudienceConfig sets the lifetime of the tokens for one audience.
type AudienceConfig struct {
	// Name is the audience, exactly as workloads request it. Required.
	Name string `json:"name"`
	// TTL is the lifetime of its tokens: 2s to 24h. Required.
	TTL string `json:"ttl"`
}

func parseAudiences(all []AudienceConfig) (map[string]time.Duration, error) {
	if len(all) == 0 {
		return nil, nil
	}
	lifetimes := map[string]time.Duration{}
	for i, a := range all {
		field := fmt.Sprintf("jwt.audiences[%d]", i)
		switch {
		case a.Name == "" || a.TTL == "":
			return nil, fmt.Errorf("%s needs a name and a ttl", field)
		case lifetimes[a.Name] != 0:
			return nil, fmt.Errorf("%s: the audience %.80q is listed twice", field, a.Name)
		}
		ttl, err := seconds(field+".ttl", a.TTL, minTTL, day)
		if err != nil {
			return nil, err
		}
		lifetimes[a.Name] = ttl
	}
	return lifetimes, nil
}

// LongestTTL returns the longest lifetime of any token, or 0 if JWT-SVIDs are not enabled. Whatever waits for tokens to
// expire must use it.
func (s *Settings) LongestTTL() time.Duration {
	if s == nil {
		return 0
	}
	longest := s.TokenTTL()
	for _, ttl := range s.audiences {
		longest = max(longest, ttl)
	}
	return longest
}

// Lifetime returns the lifetime of a token for these audiences. It is the shortest of theirs, so that a caller cannot
// get a longer token for one audience by adding another. chosen is a registration's lifetime, or 0. It replaces the
// default. JWT-SVIDs must be enabled.
func (c *Controller) Lifetime(audiences []string, chosen time.Duration) time.Duration {
	unlisted := min(cmp.Or(chosen, c.settings.ttl), c.settings.TokenTTL())
	shortest := c.settings.LongestTTL()
	for _, a := range audiences {
		shortest = min(shortest, cmp.Or(c.settings.audiences[a], unlisted))
	}
	return shortest
}
