package syncwire_test

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// The values are literal, because servers of other releases read them.
func TestHeadersNeverChange(t *testing.T) {
	for _, c := range []struct{ got, want any }{
		{syncwire.ReadsPodNames, 256},
		{syncwire.MarkHeader, "chancery-document-mark-bin"},
		{syncwire.PreferSyncedHeader, "chancery-prefer-synced"},
		{chanceryv1.ALPNFollowsBundle, "chancery-bundle"},
		{strings.Join(endorsement.RequestProtocols("h2"), " "), "h2 chancery-endorsement chancery-key-history"},
	} {
		if c.got != c.want {
			t.Errorf("got %v; want %v", c.got, c.want)
		}
	}
}
