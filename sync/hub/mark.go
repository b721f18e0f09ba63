package hub

import (
	"context"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// ObserveHighWaterMark passes a high-water mark that arrived outside of a Sync stream to Config.Seen, if it is ahead of
// this server and its sender is authenticated. It calls authenticated only for such a mark.
func (h *Hub) ObserveHighWaterMark(ctx context.Context, m *chanceryv1.DocumentMark, authenticated func() bool) {
	if h.config.Seen != nil && m.GetVersion() > h.config.HighWaterMark().GetVersion() &&
		len(m.GetMac()) <= syncwire.MaxMarkMAC && authenticated() {
		h.config.Seen(ctx, m)
	}
}
