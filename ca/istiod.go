package ca

import "time"

// IstiodProfile returns the profile of istiod's serving certificate: DNS names and the reserved ID
// spiffe://TD/chancery/istiod, which is accepted neither as a Chancery server nor as a workload.
func IstiodProfile(ttl time.Duration) *Profile {
	p := ServerProfile()
	p.name = "istiod"
	p.defaultTTL = ttl
	p.maxTTL = ttl
	p.paths = [][]string{{"chancery", "istiod"}}
	return p
}
