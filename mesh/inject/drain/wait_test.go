package drain

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

// lateHosts refuses each host until its time, and counts the requests to drain.
type lateHosts struct {
	from   map[string]time.Time
	drains int
}

func (l *lateHosts) RoundTrip(r *http.Request) (*http.Response, error) {
	if time.Now().Before(l.from[r.URL.Host]) {
		return nil, errors.New("connection refused")
	}
	if r.URL.Path == "/drain_listeners" {
		l.drains++
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(""))}, nil
}

func TestASidecarThatGivesUpLeavesTheProxyUsable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		hosts := &lateHosts{from: map[string]time.Time{"envoy": start.Add(40 * time.Second), "probes": start.Add(time.Minute - time.Second)}}
		p := Proxy{
			Admin: netip.MustParseAddrPort("127.0.0.1:15000"), Dir: t.TempDir(), Net: fstest.MapFS{"tcp": table()},
			Client: &http.Client{Transport: hosts}, Logger: slog.New(slog.DiscardHandler),
		}
		life := func() (waited error) {
			if err := p.Reset(); err != nil {
				t.Fatal(err)
			}
			waited = p.Wait(t.Context(), "http://envoy", "http://probes")
			if err := errors.Join(p.Start(t.Context()), p.Finish(t.Context())); (err == nil) != (waited == nil) {
				t.Fatal(err)
			}
			return waited
		}
		if err := life(); err == nil || hosts.drains != 0 {
			t.Errorf("without Envoy: %v, after %d requests to drain", err, hosts.drains)
		}
		if err := life(); err != nil || hosts.drains != 2 || time.Now().Before(hosts.from["probes"]) {
			t.Errorf("after %s: %v, and %d requests to drain", time.Since(start), err, hosts.drains)
		}
	})
}
