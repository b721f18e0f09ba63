package client

import (
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
)

// Limits of SyncRequest.not_enforcing.
const maxNotices, maxNotice = 20, 200

// notices returns the lines of SyncRequest.not_enforcing. The client's own fallbacks come first: each names outdated
// data that it keeps using, and the server turns it into a health finding. The lines of Handler.Notices follow.
// Outdated roots, CRLs, JWT keys and policies need no notice, because the server detects those itself.
func (w *syncStream) notices() (all []string) {
	add := func(what, why string) {
		if why != "" {
			all = append(all, text.Clip(syncwire.NoticeFallback+what+": "+why, maxNotice))
		}
	}
	if !w.federationOlder {
		add("it keeps the previous federated bundles", w.federationError)
	}
	if naming := w.config.Naming; naming != nil {
		add("it keeps a service's previous identities", naming.firstRefusal())
	}
	add("a restart would load previous roots", w.config.PinnedTrust.unsaved())
	for _, notice := range w.handler.Notices() {
		all = append(all, text.Clip(notice, maxNotice))
	}
	return all[:min(len(all), maxNotices)]
}
