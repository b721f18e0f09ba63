package document

import (
	"maps"
	"slices"
	"time"
)

// Machine is a host outside Kubernetes that has enrolled. It authenticates with its key until it is evicted.
type Machine struct {
	UID       string    `json:"uid"`                 // differs between enrollments of one name
	Key       []byte    `json:"key"`                 // Ed25519 public key
	Path      string    `json:"path"`                // of its SPIFFE ID
	Selectors []string  `json:"selectors,omitempty"` // of the processes that get that ID; none: root and agent's user
	Group     string    `json:"group,omitempty"`     // for registrations that apply to several machines
	Method    string    `json:"method"`              // how it enrolled
	Subject   string    `json:"subject,omitempty"`   // whom its credential named, or the ID of its join token
	Enrolled  time.Time `json:"enrolled"`
	Expires   time.Time `json:"expires,omitzero"` // zero: enrolled until it is evicted
}

// Expired reports whether the machine's enrollment had a lifetime that is over.
func (m *Machine) Expired(now time.Time) bool { return !m.Expires.IsZero() && !now.Before(m.Expires) }

// JoinToken lets one machine enroll. It is kept until it expires, so that a replay is recognized.
type JoinToken struct {
	Hash    []byte    `json:"hash"` // SHA-256 of the secret
	Expires time.Time `json:"expires"`
	Used    time.Time `json:"used,omitzero"`

	// The machine that it enrolls.
	Name      string   `json:"name"`
	Path      string   `json:"path"`
	Selectors []string `json:"selectors,omitempty"`
	Group     string   `json:"group,omitempty"`
}

// Eviction keeps an evicted machine from enrolling again with a credential that it still has.
type Eviction struct {
	Method  string    `json:"method"`
	Subject string    `json:"subject"`
	Time    time.Time `json:"time"`
}

func (m *Machine) clone() *Machine {
	n := *m
	n.Selectors = slices.Clone(m.Selectors)
	return &n
}

func (t *JoinToken) clone() *JoinToken {
	n := *t
	n.Selectors = slices.Clone(t.Selectors)
	return &n
}

// hasEnrollment reports whether the document has any state of machine enrollment.
func (d *Document) hasEnrollment() bool {
	return len(d.Machines)+len(d.JoinTokens)+len(d.UsedTokens)+len(d.Evictions) > 0
}

// keepRefusals copies the used tokens and the evictions of the document that a restored one replaces, and describes the
// evictions.
func (d *Document) keepRefusals(replaced *Document) (kept []string) {
	if d.UsedTokens == nil {
		d.UsedTokens = maps.Clone(replaced.UsedTokens)
	}
	maps.Copy(d.UsedTokens, replaced.UsedTokens)
	for _, name := range slices.Sorted(maps.Keys(replaced.Evictions)) {
		e := replaced.Evictions[name]
		m, known := d.Machines[name], d.Evictions[name]
		if known != nil && !known.Time.Before(e.Time) || m != nil && m.Enrolled.After(e.Time) {
			continue
		}
		if d.Evictions == nil {
			d.Evictions = map[string]*Eviction{}
		}
		d.Evictions[name] = clone(e)
		delete(d.Machines, name)
		kept = append(kept, "the eviction of machine "+name)
	}
	return kept
}

// unshareEnrollment replaces the state of machine enrollment with a deep copy.
func (d *Document) unshareEnrollment() {
	d.Machines, d.JoinTokens = cloneMap(d.Machines, (*Machine).clone), cloneMap(d.JoinTokens, (*JoinToken).clone)
	d.UsedTokens, d.Evictions = maps.Clone(d.UsedTokens), cloneMap(d.Evictions, clone)
}
