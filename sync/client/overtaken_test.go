package client

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/test/synchandler"
)

func TestAnOvertakenUpdateIsAnErrorOnlyIfItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pinnedState, log := open(t, t.TempDir())
		key := newKey()
		root := newRoot("root")
		must(pinnedState.Take(bundle(2, root), sign(key, bundle(2, root)))) // came with an SVID
		c := New(Config{PinnedTrust: pinnedState, Logger: slog.New(slog.NewTextHandler(log, nil))})
		w := c.newStream(t.Context(), synchandler.Idle{})
		w.state.Acknowledged = 1
		w.newest = 1
		w.applyTrust(&chanceryv1.SyncUpdate{Version: 2, Bundle: bundle(1, root), SignedBundle: sign(key, bundle(1, root))})
		for _, want := range []bool{false, true} {
			refused := strings.Contains(w.state.GetRefused(), "already seen")
			if refused != want || strings.Contains(log.String(), "ERROR") != want || w.state.GetAcknowledged() != 1 {
				t.Fatalf("want a refusal: %t; the agent reports %v, and has logged:\n%s", want, w.state, log)
			}
			w.staleTimer()
			time.Sleep(catchUp)
			w.retry()
		}
	})
}
