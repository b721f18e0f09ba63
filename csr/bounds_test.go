package csr_test

import (
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	istio "istio.io/api/security/v1alpha1"

	"github.com/chancery-project/chancery/trust"
)

// TestBoundsOfAConnection checks that the server announces its connection limits in its first HTTP/2 frame (RFC 9113,
// section 6.5).
func TestBoundsOfAConnection(t *testing.T) {
	w := newEndpoint(t)
	conn, err := tls.Dial("tcp", w.addr, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}) // only its settings are of interest
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if v := conn.ConnectionState().Version; v != tls.VersionTLS13 {
		t.Errorf("TLS version %x", v)
	}
	if _, err := io.WriteString(conn, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"); err != nil {
		t.Fatal(err)
	}
	var head [9]byte
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		t.Fatal(err)
	}
	if head[3] != 4 {
		t.Fatalf("the first frame is of type %d", head[3])
	}
	settings := make([]byte, binary.BigEndian.Uint32(append([]byte{0}, head[:3]...)))
	if _, err := io.ReadFull(conn, settings); err != nil {
		t.Fatal(err)
	}
	got := map[uint16]uint32{}
	for ; len(settings) >= 6; settings = settings[6:] {
		got[binary.BigEndian.Uint16(settings)] = binary.BigEndian.Uint32(settings[2:])
	}
	const maxConcurrentStreams, initialWindow, maxHeaderList = 3, 4, 6
	if got[maxConcurrentStreams] != 250 || got[maxHeaderList] != 64<<10 || got[initialWindow] > 64<<10 {
		t.Errorf("settings %v", got)
	}
}

// An Istio proxy keeps an idle connection between renewals, and a Linkerd proxy one to each replica that it has not
// called. The flood comes from their address.
func TestAuthenticatedConnectionsOutlastAFlood(t *testing.T) {
	w := newEndpoint(t)
	sidecar := w.dial(nil)
	must(istio.NewIstioCertificateServiceClient(sidecar).CreateCertificate(w.context(bearer(token(claims{}))), ask("")))
	anonymous := w.dial(nil)
	must(healthpb.NewHealthClient(anonymous).Check(w.context(call{}), new(healthpb.HealthCheckRequest)))
	show := new(atomic.Pointer[trust.Identity])
	show.Store(w.svid("spiffe://"+td.String()+"/ns/foo/sa/web", fresh("Kubernetes")))
	proxy, _ := w.dialLinkerd(show)
	proxy.Connect()
	ctx := w.context(call{})
	for state := proxy.GetState(); state != connectivity.Ready; state = proxy.GetState() {
		if !proxy.WaitForStateChange(ctx, state) {
			t.Fatal("the proxy did not connect")
		}
	}
	time.Sleep(5 * time.Second) // from this age on, the oldest pending connection is closed first
	for _, address := range []string{proxy.Target(), w.addr} {
		for range 1200 {
			c := must(net.Dial("tcp", address))
			defer c.Close()
		}
	}
	// Connections are accepted in order, so this one waits until the flood has been.
	if late, err := tls.Dial("tcp", proxy.Target(), &tls.Config{InsecureSkipVerify: true}); err == nil {
		late.Close()
	}
	if !anonymous.WaitForStateChange(ctx, connectivity.Ready) {
		t.Error("a connection without a credential outlasted the flood")
	}
	if a, b := sidecar.GetState(), proxy.GetState(); a != connectivity.Ready || b != connectivity.Ready {
		t.Errorf("the connection of Istio's proxy is %v, and that of Linkerd's %v", a, b)
	}
}
