package hub

import (
	"context"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// ObserveHighWaterMark checks a high-water mark that arrived outside of a Sync stream, if it is ahead of this server
// and its sender is authenticated. It calls authenticated only for such a mark.
func (h *Hub) ObserveHighWaterMark(ctx context.Context, m *chanceryv1.DocumentMark, authenticated func() bool) {
	if h.isAhead(m) && len(m.GetMac()) <= syncwire.MaxMarkMAC && authenticated() {
		h.config.History.CheckHighWaterMark(ctx, m)
	}
}

// isAhead reports whether a mark has a higher document version than this server's own.
func (h *Hub) isAhead(m *chanceryv1.DocumentMark) bool {
	return m.GetVersion() > h.config.History.HighWaterMark().GetVersion()
}
