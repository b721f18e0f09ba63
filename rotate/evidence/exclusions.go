package evidence

import (
	"slices"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
)

// This file finds the consumers that no rotation waits for, because they can never renew or need not.

// WatchExclusions sets the function that reports whether an admin has excluded a consumer from the mesh: its machine is
// no longer enrolled, or its identity is revoked. Such a consumer can never renew, so waiting for it would only delay
// its failure. It counts only while it is connected and reports that it lags. The function must not block.
func (l *Ledger) WatchExclusions(excluded func(identity string, o Origin) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.excluded = excluded
}

// SetRemoved gives the ledger the IDs of the issuers whose roots earlier rotations have removed. A consumer that holds
// no other certificate has lost its peers already, so it is excluded too.
func (l *Ledger) SetRemoved(issuers []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removed = collect.Map(issuers, func(id string) uint64 { return Leaf{Issuer: id}.key() })
}

// holdsOnlyRemoved reports whether all of a consumer's certificates are under removed roots. The caller holds mu and
// the entry's shard.
func (l *Ledger) holdsOnlyRemoved(e *entry) bool {
	if len(l.removed) == 0 {
		return false
	}
	held := slices.Clone(e.issued)
	for _, x := range e.reports {
		held = append(held, x.held...)
	}
	return len(held) > 0 && !slices.ContainsFunc(held, func(x leaf) bool {
		return !slices.Contains(l.removed, x.issuer)
	})
}

// isExcluded reports whether a consumer can never renew, even if it is connected. The caller holds mu and the shard.
func (l *Ledger) isExcluded(e *entry) bool { return l.isBarred(e) || l.holdsOnlyRemoved(e) }

// isBarred reports whether an admin has excluded the consumer (see WatchExclusions), or it holds a recorded admin
// certificate. The caller holds mu and the shard.
func (l *Ledger) isBarred(e *entry) bool {
	switch c := e.holder; {
	case l.isRecordedAdmin(e):
		return true
	case l.excluded == nil:
		return false
	case c != nil:
		return l.excluded(c.Identity, Origin{Machine: c.Machine, MachineUID: c.MachineUID})
	}
	return e.identity != "" && l.excluded(e.identity, e.origin)
}

// WatchAdmins sets the function that returns the admin certificates that work after any rotation. No gate waits for
// their holders. The function must not block.
func (l *Ledger) WatchAdmins(recorded func() []document.AdminCertificate) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recordedAdmins = recorded
}

// isRecordedAdmin reports whether a consumer holds one of the certificates of WatchAdmins. The caller holds mu and the
// entry's shard.
func (l *Ledger) isRecordedAdmin(e *entry) bool {
	c := e.holder
	if c == nil || c.API != "admin-cert" || l.recordedAdmins == nil {
		return false
	}
	return slices.ContainsFunc(l.recordedAdmins(), func(r document.AdminCertificate) bool {
		if c.Certificate != "" {
			return c.Certificate == r.Hash
		}
		// A stored entry may have only the identity and the expiry, which the journal extends.
		expiry := int64(e.lastExpiry())
		sameExpiry := expiry == r.NotAfter.Unix() || (e.recovered && expiry == r.NotAfter.Add(journalSlack).Unix())
		return sameExpiry && r.Path == document.IdentityPath(c.Identity)
	})
}
