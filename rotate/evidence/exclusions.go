package evidence

import (
	"slices"
	"sync"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
)

// Exclusions tells the ledger which consumers no rotation waits for, because they can never renew or need not. Its
// methods are safe for concurrent use.
type Exclusions struct {
	mu    sync.Mutex
	rules exclusionRules
}

// exclusionRules answers the questions of one pass over the entries. Each field may be unset.
type exclusionRules struct {
	excluded       func(identity string, o Origin) bool // see WatchExclusions
	recordedAdmins func() []document.AdminCertificate   // see WatchAdmins
	removed        []uint64                             // see SetRemoved
}

// WatchExclusions sets the function that reports whether an admin has excluded a consumer: its machine is no longer
// enrolled, or its identity is revoked. Such a consumer can never renew, so waiting for it would only delay its
// failure. It counts only while it is connected and reports that it lags. The function must not block.
func (x *Exclusions) WatchExclusions(excluded func(identity string, o Origin) bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.rules.excluded = excluded
}

// WatchAdmins sets the function that returns the admin certificates that work after any rotation. No gate waits for
// their holders. The function must not block.
func (x *Exclusions) WatchAdmins(recorded func() []document.AdminCertificate) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.rules.recordedAdmins = recorded
}

// SetRemoved gives the ledger the IDs of the issuers whose roots earlier rotations have removed. A consumer that holds
// no other certificate has lost its peers already, so it is excluded too.
func (x *Exclusions) SetRemoved(issuers []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.rules.removed = collect.Map(issuers, func(id string) uint64 { return Leaf{Issuer: id}.key() })
}

func (x *Exclusions) current() exclusionRules {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.rules
}

// isExcluded reports whether a consumer can never renew, even if it is connected.
func (r *exclusionRules) isExcluded(e *entry) bool { return r.isBarred(e) || r.holdsOnlyRemoved(e) }

// isBarred reports whether an admin has excluded the consumer (see WatchExclusions), or it holds a recorded admin
// certificate.
func (r *exclusionRules) isBarred(e *entry) bool {
	switch c := e.client.caller; {
	case r.isRecordedAdmin(e):
		return true
	case r.excluded == nil:
		return false
	case c != nil:
		return r.excluded(c.Identity, Origin{Machine: c.Machine, MachineUID: c.MachineUID})
	}
	return e.agent.identity != "" && r.excluded(e.agent.identity, e.agent.origin)
}

// isRecordedAdmin reports whether a consumer holds one of the certificates of WatchAdmins.
func (r *exclusionRules) isRecordedAdmin(e *entry) bool {
	c := e.client.caller
	if c == nil || c.API != "admin-cert" || r.recordedAdmins == nil {
		return false
	}
	return slices.ContainsFunc(r.recordedAdmins(), func(admin document.AdminCertificate) bool {
		if c.Certificate != "" {
			return c.Certificate == admin.Hash
		}
		// A stored entry may have only the identity and the expiry, which the journal extends.
		expiry := int64(e.lastExpiry())
		sameExpiry := expiry == admin.NotAfter.Unix() || (e.recovered && expiry == admin.NotAfter.Add(journalSlack).Unix())
		return sameExpiry && admin.Path == document.IdentityPath(c.Identity)
	})
}

// holdsOnlyRemoved reports whether all of a consumer's certificates are under removed roots.
func (r *exclusionRules) holdsOnlyRemoved(e *entry) bool {
	if len(r.removed) == 0 {
		return false
	}
	held := slices.Clone(e.issued)
	for _, x := range e.agent.reports {
		held = append(held, x.held...)
	}
	return len(held) > 0 && !slices.ContainsFunc(held, func(x leaf) bool {
		return !slices.Contains(r.removed, x.issuer)
	})
}
