package drain

import (
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"testing"
)

// fakeAdmin answers every request with its statistics, and records whether Envoy was told to exit.
type fakeAdmin struct {
	stats string
	quit  bool
}

func (a *fakeAdmin) RoundTrip(r *http.Request) (*http.Response, error) {
	a.quit = a.quit || r.URL.Path == "/quitquitquit"
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(a.stats))}, nil
}

func TestOnlyAnEnvoyWithClosedListenersIsRestarted(t *testing.T) {
	for stats, want := range map[string]bool{"": false, "listener_manager.listener_stopped: 1\n": true} {
		admin := &fakeAdmin{stats: stats}
		p := Proxy{Admin: netip.MustParseAddrPort("127.0.0.1:1"), Client: &http.Client{Transport: admin},
			Logger: slog.New(slog.DiscardHandler)}
		if p.Revive(t.Context()); admin.quit != want {
			t.Errorf("with the statistics %q, Envoy exits: %t", stats, admin.quit)
		}
	}
}
