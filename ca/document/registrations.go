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
	Created   time.Time `json:"created"`
}

func (r *Registration) clone() *Registration {
	n := *r
	n.Selectors = slices.Clone(r.Selectors)
	return &n
}
