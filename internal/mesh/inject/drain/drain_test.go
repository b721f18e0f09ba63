package drain

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

// internal/mesh/ads tests the drain with a real Envoy.

func TestOnlyUndeliveredDataIsAwaited(t *testing.T) {
	const heading = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"
	for name, c := range map[string]struct {
		socket string
		want   bool
	}{
		"idle":               {"3A9E 0200000A:C000 01 00000000:00000000 00:00000000 00000000", false},
		"slow reader":        {"3A9E 0200000A:C000 01 00010000:00000000 04:00000100 00000000", true},
		"closed, not sent":   {"3A9E 0200000A:C000 04 00010000:00000000 01:00000100 00000001", true},
		"only a FIN":         {"3A9E 0200000A:C000 04 00000001:00000000 01:00000100 00000000", false},
		"the peer is gone":   {"3A9E 0200000A:C000 01 00010000:00000000 01:00000100 00000005", false},
		"left by the client": {"3A99 0100007F:C000 08 00000000:00000200 00:00000000 00000000", true},
		"request to nobody":  {"3A9E 0200000A:C000 01 00000000:00000200 00:00000000 00000000", false},
		"listener":           {"3A9E 00000000:0000 0A 00001000:00000000 00:00000000 00000000", false},
		"admin interface":    {"3A98 0100007F:C000 01 00000100:00000000 01:00000010 00000000", false},
	} {
		table := &fstest.MapFile{Data: []byte(heading + "   0: 0100000A:" + c.socket + "  1337 0 1 1\n")}
		for _, net := range []fstest.MapFS{{"tcp": table}, {"tcp": {}, "tcp6": table}} {
			if got, err := queued(net, 15000); err != nil || (got != "") != c.want {
				t.Errorf("%s: got %q, %v", name, got, err)
			}
		}
	}
	if _, err := queued(fstest.MapFS{}, 15000); err == nil {
		t.Error("missing tables count as empty")
	}
}

func TestRestartedPodDoesNotDrain(t *testing.T) {
	admin := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer admin.Close()
	p := Proxy{Admin: netip.MustParseAddrPort(admin.Listener.Addr().String()), Dir: t.TempDir(), Client: admin.Client()}
	expect := func(err error, want string) {
		t.Helper()
		if got, _ := os.ReadFile(filepath.Join(p.Dir, pressureFile)); err != nil || string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
	expect(p.Start(t.Context()), "1")
	expect(p.Reset(), "0")
}
