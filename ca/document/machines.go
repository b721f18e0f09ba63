package document

import (
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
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
	// LastSeen is a recent contact with a server. It is stored coarsely, and is zero until then; see Seen.
	LastSeen time.Time `json:"lastSeen,omitzero"`
}

// Seen returns the time of the machine's last stored contact, which may be its enrollment.
func (m *Machine) Seen() time.Time {
	if m.LastSeen.IsZero() {
		return m.Enrolled
	}
	return m.LastSeen
}

// PurgeWatch is the period in which the servers have recorded the contacts of machines without interruption. Only an
// absence within it counts towards a purge.
type PurgeWatch struct {
	After time.Duration `json:"after"` // the absence after which a machine is purged
	Since time.Time     `json:"since"`
	Until time.Time     `json:"until"` // the leader advances it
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
	Method  string    `json:"method"`  // "*" if the subject is blocked in every method
	Subject string    `json:"subject"` // empty if only the name is blocked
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

// forgetContacts drops the last-seen times. Those of a backup are outdated.
func (d *Document) forgetContacts() {
	for _, m := range d.Machines {
		if m != nil {
			m.LastSeen = time.Time{}
		}
	}
	d.Purge = PurgeWatch{}
}

// keepRefusals copies the used tokens and the evictions from the document that the restored d replaces, so that the
// restore lets no credential enroll again. It returns a description of each eviction that it copied.
func (d *Document) keepRefusals(replaced *Document) (kept []string) {
	if d.UsedTokens == nil {
		d.UsedTokens = maps.Clone(replaced.UsedTokens)
	}
	maps.Copy(d.UsedTokens, replaced.UsedTokens)
	for _, name := range slices.Sorted(maps.Keys(replaced.Evictions)) {
		e := replaced.Evictions[name]
		m := d.Machines[name]
		known := d.Evictions[name]
		alreadyKnown := known != nil && !known.Time.Before(e.Time)
		enrolledSince := m != nil && m.Enrolled.After(e.Time)
		if alreadyKnown || enrolledSince {
			continue
		}
		d.Evictions = collect.Put(d.Evictions, name, clone(e))
		delete(d.Machines, name)
		kept = append(kept, "the eviction of machine "+name)
	}
	return kept
}

// unshareEnrollment replaces the state of machine enrollment with a deep copy.
func (d *Document) unshareEnrollment() {
	d.Machines = cloneMap(d.Machines, (*Machine).clone)
	d.JoinTokens = cloneMap(d.JoinTokens, (*JoinToken).clone)
	d.UsedTokens = maps.Clone(d.UsedTokens)
	d.Evictions = cloneMap(d.Evictions, clone)
}
