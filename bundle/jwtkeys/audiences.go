package jwtkeys

import (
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

// LongestTTL returns the longest lifetime of any token. Whatever waits for tokens to expire must use it.
func (s *Settings) LongestTTL() time.Duration {
	longest := s.TokenTTL()
	for _, ttl := range s.audiences {
		longest = max(longest, ttl)
	}
	return longest
}
