package handshakes

import (
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// The reasons are Envoy's.
const (
	tlsError   = "TLS_error:|268435581:SSL routines:OPENSSL_internal:"
	unverified = tlsError + "CERTIFICATE_VERIFY_FAILED:verify cert failed: "
)

var (
	server = Handshake{Proxy: "shop/web", Peer: netip.MustParseAddrPort("192.0.2.2:80"), Name: "shop/db:80"}
	client = Handshake{
		Proxy: "shop/web", Inbound: true, Peer: netip.MustParseAddrPort("192.0.2.3:0"), Name: "spiffe://td/a",
	}
)

func failing(h Handshake, reason string) Handshake {
	h.Failure = reason
	h.Unanswered = !h.Inbound
	return h
}

func with(h Handshake, change func(*Handshake)) Handshake {
	change(&h)
	return h
}

var reports = map[string]Handshake{
	"ok": server, "silent": failing(server, ""), "alert": failing(server, tlsError+"TLSV1_ALERT_UNKNOWN_CA:TLS_error_end"),
	"unverified": failing(server, unverified+"unable to get local issuer certificate"),
	"revoked":    failing(server, unverified+"certificate revoked"),
	"revokes":    failing(server, tlsError+"SSLV3_ALERT_CERTIFICATE_REVOKED"),
	"renamed":    failing(server, unverified+"SAN matcher, certificate SANs are [spiffe://td/b]"),
	"down":       failing(server, "delayed connect error: Connection refused"),
	"idle":       with(failing(server, ""), func(h *Handshake) { h.Lasted = time.Minute }),
	"kept":       with(server, func(h *Handshake) { h.Lasted = time.Hour }),
	"sibling":    with(server, func(h *Handshake) { h.Proxy = "shop/other" }),

	"client": client, "client-unverified": failing(client, unverified),
	"client-alert": with(failing(client, tlsError+"SSLV3_ALERT_BAD_CERTIFICATE"), func(h *Handshake) { h.Name = "" }),
	"client-quits": failing(client, tlsError+"SSLV3_ALERT_CLOSE_NOTIFY"),
	"anonymous":    with(client, func(h *Handshake) { h.Name = "" }),
	"scanner": with(failing(client, tlsError+"PEER_DID_NOT_RETURN_A_CERTIFICATE"),
		func(h *Handshake) { h.Name = "" }),
	"neighbor": with(failing(client, unverified), func(h *Handshake) { h.Name = "spiffe://td/b" }),
}

// play records the reports that a script names, 100 ms apart. The script can also have durations, and "move".
func play(t *testing.T, l *Log, script string) (failures []Failure) {
	for word := range strings.FieldsSeq(script) {
		time.Sleep(100 * time.Millisecond)
		if h, is := reports[word]; is {
			h.Began = time.Now().Add(-h.Lasted)
			l.Record("pod", h)
		} else if d, err := time.ParseDuration(word); err == nil {
			time.Sleep(d)
		} else if word == "move" {
			l.Moved("pod")
		} else {
			t.Fatalf("unknown word %q", word)
		}
		failures = l.Failures(func(string) bool { return true })
	}
	return failures
}

func TestOnlyPeersThatWorkedCanFail(t *testing.T) {
	const (
		db, a, proxy = "shop/db:80 at 192.0.2.2:80", "spiffe://td/a at 192.0.2.3", "the proxy of shop/web"
		alert        = db + " rejects " + proxy + `: TLS alert "unknown ca"`
		silent       = db + " rejects " + proxy + ": it closes each connection since the proxy's SVID changed its root"
	)
	for script, want := range map[string]string{
		"ok alert alert":            alert,
		"ok alert kept alert":       alert,
		"ok alert sibling alert":    alert,
		"kept alert alert":          alert,
		"ok unverified unverified":  proxy + " rejects " + db + ": its certificate does not verify",
		"alert alert alert":         "",
		"silent alert alert":        "",
		"ok alert":                  "",
		"ok alert ok alert":         "",
		"ok alert alert ok":         "",
		"ok alert alert 5m":         "",
		"ok alert 6m alert":         "",
		"ok 25h alert alert":        "",
		"ok revoked revoked":        "",
		"ok revokes revokes":        "",
		"ok renamed renamed":        "",
		"ok move down down":         "",
		"ok move 2m idle idle":      "",
		"ok silent silent":          "",
		"silent move silent silent": "",

		"ok move silent silent":                                silent,
		"ok silent move silent silent":                         silent, // the agent has noticed the move late
		"ok move ok silent silent":                             silent, // the proxy has loaded its certificate late
		"ok move 1m kept silent silent":                        silent,
		"ok silent 6m move silent silent":                      silent,
		"ok move silent silent move ok 10s move silent silent": silent, // again after a rollback
		"ok move 10s ok silent silent":                         "",     // a crash
		"ok silent 10s silent move silent silent":              "",     // a health check

		"client client-unverified client-unverified":    proxy + " rejects " + a + ": its certificate does not verify",
		"client client-alert client-alert":              a + " rejects " + proxy + `: TLS alert "bad certificate"`,
		"client-unverified client-unverified":           "",
		"anonymous client-unverified client-unverified": "",
		"client scanner scanner":                        "",
		"client client-quits client-quits":              "",
		"client neighbor neighbor":                      "",
	} {
		synctest.Test(t, func(t *testing.T) {
			got := ""
			for _, f := range play(t, new(Log), script) {
				got += f.Who + " " + f.Does
			}
			if got != want {
				t.Errorf("%s: got %q, want %q", script, got, want)
			}
		})
	}
}

// A rotation ignores the failures that began before it.
func TestAFailureKeepsItsBeginning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(Log)
		play(t, l, "ok alert")
		began := time.Now()
		if got := play(t, l, "4m alert move 4m alert"); len(got) != 1 || !got[0].Since.Equal(began) {
			t.Errorf("got %+v, want a failure since %v", got, began)
		}
	})
}

func TestScannersLeaveNoTrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(Log)
		if play(t, l, "scanner anonymous neighbor alert silent"); l.Active() || len(l.workloads) > 0 {
			t.Errorf("got %+v", l.workloads)
		}
		if play(t, l, "ok"); !l.Active() {
			t.Error("a handshake is no activity")
		}
		if play(t, l, "5m"); l.Active() {
			t.Error("the activity does not end")
		}
	})
}

func TestPeersAreLimitedAndForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(Log)
		for port := range uint16(2 * maxPeers) {
			play(t, l, "ok")
			l.Record("pod", with(server, func(h *Handshake) { h.Peer = netip.AddrPortFrom(h.Peer.Addr(), 1000+port) }))
		}
		if got := play(t, l, "alert alert"); len(got) != 1 || len(l.workloads["pod"]) != maxPeers {
			t.Errorf("got %+v, and %d peers", got, len(l.workloads["pod"]))
		}
		if got := l.Failures(func(string) bool { return false }); len(got)+len(l.workloads) > 0 {
			t.Errorf("a workload that is gone has %+v", got)
		}
	})
}
