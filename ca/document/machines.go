package document

import (
	"slices"
	"time"
)

// Machine is a host outside Kubernetes that has enrolled. It authenticates with its key until it is evicted.
type Machine struct {
	UID       string    `json:"uid"`                 // differs between enrollments of one name
	Key       []byte    `json:"key"`                 // Ed25519 public key
	Path      string    `json:"path"`                // of its SPIFFE ID
	Selectors []string  `json:"selectors,omitempty"` // of the processes that get that ID; none: root and the agent's user
	Group     string    `json:"group,omitempty"`     // for registrations that apply to several machines
	Method    string    `json:"method"`              // how it enrolled
	Enrolled  time.Time `json:"enrolled"`
}

// JoinToken lets one machine enroll.
type JoinToken struct {
	Hash    []byte    `json:"hash"` // SHA-256 of the secret
	Expires time.Time `json:"expires"`
}

func (m *Machine) clone() *Machine {
	n := *m
	n.Selectors = slices.Clone(m.Selectors)
	return &n
}

func (t *JoinToken) clone() *JoinToken { return clone(t) }
