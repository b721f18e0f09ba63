package drain

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
	"time"
)

// mesh/ads tests the drain with a real Envoy.

func table(rows ...string) *fstest.MapFile {
	text := "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"
	for _, row := range rows {
		text += "   0: " + row + " 1 1\n"
	}
	return &fstest.MapFile{Data: []byte(text)}
}

func TestOnlyUndeliveredDataIsAwaited(t *testing.T) {
	const (
		inbound  = "0100000A:3A9E 0200000A:C000 "
		idle     = inbound + "01 00000000:00000000 00:00000000 00000000 1337 0"
		slow     = inbound + "01 00010000:00000000 04:00000100 00000000 1337 1"
		onlyFIN  = inbound + "04 00000001:00000000 01:00000100 00000000 1337 0"
		gone     = "0100000A:3A9E 0300000A:C000 01 00010000:00000000 01:00000100 00000005 1337 0"
		unprobed = "0100000A:3A9E 0300000A:C000 01 00010000:00000000 04:00000100 00000000 1337 10"
		// The application has left a response behind, in an IPv6 socket, or an upload to a Service.
		response = "0000000000000000FFFF00000100000A:0050 0000000000000000FFFF00000600007F:D000 " +
			"04 00010000:00000000 04:00000100 00000000 0 0"
		fromResponse = "0600007F:D000 0100000A:0050 01 00000000:00010000 00:00000000 00000000 1337 0"
		upload       = "0100000A:E000 0100600A:0050 04 00010000:00000000 04:00000100 00000000 0 0"
		fromUpload   = "0100007F:3A99 0100000A:E000 08 00000000:00000200 00:00000000 00000000 1337 0"
	)
	for name, c := range map[string]struct {
		rows     []string
		buffered string
		want     bool
	}{
		"idle":               {[]string{idle}, "", false},
		"slow reader":        {[]string{slow}, "", true},
		"closed, not sent":   {[]string{inbound + "04 00010000:00000000 01:00000100 00000001 0 0"}, "", true},
		"only a FIN":         {[]string{onlyFIN}, "", false},
		"left by the client": {[]string{fromUpload}, "", true},
		"left by the server": {[]string{response, fromResponse}, "", true},
		"request to nobody":  {[]string{inbound + "01 00000000:00000200 00:00000000 00000000 1337 0"}, "", false},
		"listener":           {[]string{"00000000:3A9E 00000000:0000 0A 00001000:00000000 00:00000000 00000000 0 0"}, "", false},
		"admin interface":    {[]string{"0100007F:3A98 0100007F:C000 01 00000100:00000000 01:00000010 00000000 0 0"}, "", false},
		"in the proxy":       {nil, "gauge", true},

		"gone":                      {[]string{gone}, "", false},
		"gone during a download":    {[]string{gone, response, fromResponse, onlyFIN}, "gauge", false},
		"gone with a closed window": {[]string{unprobed, response, fromResponse}, "gauge", false},
		"gone during an upload":     {[]string{gone, upload, fromUpload}, "gauge", false},
		"gone, and a slow reader":   {[]string{gone, slow}, "", true},
		"gone, and HTTP/2 stalls":   {[]string{gone, idle}, "gauge", true},
	} {
		for _, net := range []fstest.MapFS{{"tcp": table(c.rows...)}, {"tcp": {}, "tcp6": table(c.rows...)}} {
			sockets, err := (&watch{net: net, skipped: 15000}).read(time.Now())
			if got := sockets.pending(c.buffered); err != nil || (got != "") != c.want {
				t.Errorf("%s: got %q, %v", name, got, err)
			}
		}
	}
	if _, err := (&watch{net: fstest.MapFS{}}).read(time.Now()); err == nil {
		t.Error("missing tables count as empty")
	}
}

func TestPeerWithAClosedWindowIsGoneAfterSilence(t *testing.T) {
	net := fstest.MapFS{}
	start := time.Now()
	w := watch{net: net}
	for _, step := range []struct {
		second int
		probes string
		gone   bool
	}{
		{0, "1", false}, {30, "1", false}, // one probe is lost
		{31, "0", false}, {40, "1", false}, {42, "2", false}, {46, "2", true}, {47, "0", false},
	} {
		net["tcp"] = table("0100000A:3A9E 0200000A:C000 01 00010000:00000000 04:00000100 00000000 1337 " + step.probes)
		got, err := w.read(start.Add(time.Duration(step.second) * time.Second))
		if err != nil || (got.gone != "") != step.gone || (got.pending("") == "") != step.gone {
			t.Errorf("%+v: got %+v, %v", step, got, err)
		}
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
