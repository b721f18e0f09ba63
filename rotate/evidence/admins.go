package evidence

import (
	"slices"

	"github.com/chancery-project/chancery/ca/document"
)

// WatchAdmins sets the function that returns the admin certificates that work after any rotation. No gate waits for
// their holders. The function must not block.
func (l *Ledger) WatchAdmins(recorded func() []document.AdminCertificate) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recordedAdmins = recorded
}

// isRecordedAdmin reports whether a consumer holds such a certificate. The caller holds mu and the entry's shard.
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
