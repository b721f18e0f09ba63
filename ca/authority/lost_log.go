package authority

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// LastExpiry returns the time by which all certificates of a replica that was declared dead have expired, or zero if
// their roots have left the bundle.
func (a *Manager) LastExpiry(doc *document.Document, dead *document.LogState) time.Time {
	return doc.LastExpiry(a.config.Domain, dead, MaxTTL(a.config.Profiles))
}
