package document

import (
	"slices"
	"time"
)

// Registration gives an identity to the processes that match all its selectors, on one machine or a group of them.
type Registration struct {
	Path      string    `json:"path"` // of the SPIFFE ID
	Machine   string    `json:"machine,omitempty"`
	Group     string    `json:"group,omitempty"`
	Selectors []string  `json:"selectors"`
	Hint      string    `json:"hint,omitempty"`
	Created   time.Time `json:"created"` // orders a process's identities; an update keeps it

	DNSNames   []string `json:"dnsNames,omitempty"`
	CommonName string   `json:"commonName,omitempty"`
	TTL        int64    `json:"ttlSeconds,omitempty"`    // of X.509-SVIDs; 0 for the profile's default
	JWTTTL     int64    `json:"jwtTTLSeconds,omitempty"` // of JWT-SVIDs; 0 for the server's default

	Probes       []string `json:"probes,omitempty"` // where the processes listen
	KeysInMemory bool     `json:"keysInMemory,omitempty"`
	KeyType      string   `json:"keyType,omitempty"` // of X.509-SVIDs; empty for the default
}

// DescribesPrograms reports whether the registration says where its processes listen, which keys they need, or where
// they keep them.
func (r *Registration) DescribesPrograms() bool {
	return len(r.Probes) > 0 || r.KeysInMemory || r.KeyType != ""
}

// HasTerms reports whether the registration sets a name or a lifetime.
func (r *Registration) HasTerms() bool {
	return len(r.DNSNames) > 0 || r.CommonName != "" || r.TTL != 0 || r.JWTTTL != 0
}

func (r *Registration) clone() *Registration {
	n := *r
	n.Selectors = slices.Clone(r.Selectors)
	n.DNSNames = slices.Clone(r.DNSNames)
	n.Probes = slices.Clone(r.Probes)
	return &n
}
