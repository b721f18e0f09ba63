package drain

import (
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

// countRefusals stands in for Envoy's admin interface.
type countRefusals struct{ atomic.Int32 }

func (c *countRefusals) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.RawQuery == "inboundonly" {
		c.Add(1)
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(""))}, nil
}

func TestOnlyATerminatingPodWithoutAListenerRefuses(t *testing.T) {
	listener := func(port string) string {
		return "00000000:" + port + " 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0"
	}
	sidecars := table(listener("3A98"), listener("3A99"), listener("3A9E"), listener("3AAC"), listener("3AAD"))
	for name, c := range map[string]struct {
		terminating bool
		net         fstest.MapFS
		want        int32
	}{
		"running":       {false, fstest.MapFS{"tcp": sidecars}, 0},
		"listening":     {true, fstest.MapFS{"tcp": sidecars, "tcp6": table(listener("1F90"))}, 0},
		"unknown":       {true, fstest.MapFS{}, 0},
		"not listening": {true, fstest.MapFS{"tcp": sidecars}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			refusals := new(countRefusals)
			p := Proxy{
				Admin: netip.MustParseAddrPort("127.0.0.1:15000"), Dir: t.TempDir(), Net: c.net,
				Client: &http.Client{Transport: refusals}, Logger: slog.New(slog.DiscardHandler),
			}
			step := p.Reset
			if c.terminating {
				step = func() error { return p.Start(t.Context()) }
			}
			go p.Watch(t.Context())
			if err := step(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			if got := refusals.Load(); got != c.want {
				t.Errorf("%s: the listeners were closed %d times, want %d", name, got, c.want)
			}
		})
	}
}
