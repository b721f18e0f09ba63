package client

import (
	"maps"
	"slices"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/durable"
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
	add("it keeps a service's previous identities", w.config.Naming.firstRefusal())
	add("a restart would load previous roots", w.config.PinnedTrust.unsaved())
	for _, notice := range w.handler.Notices() {
		all = append(all, text.Clip(notice, maxNotice))
	}
	return all[:min(len(all), maxNotices)]
}

// firstRefusal describes one service whose identities were rejected, or returns "". t may be nil.
func (t *NamingTable) firstRefusal() string {
	if t == nil {
		return ""
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.refused) == 0 {
		return ""
	}
	name := slices.Min(slices.Collect(maps.Keys(t.refused)))
	return name + ": " + t.refused[name]
}

// unsaved says which file lacks the newest bundle, or returns "". It first retries the write if the disk works again.
func (a *PinnedTrust) unsaved() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.dirty && (durable.Prefixes{a.config.File}).Retry() == nil { // the disk works again
		a.save()
	}
	if !a.dirty {
		return ""
	}
	return "cannot write " + a.config.File
}
