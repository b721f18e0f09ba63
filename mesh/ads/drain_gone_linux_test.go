package ads_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// A client's node loses power during a download, which fills every buffer between the application and that client.
func TestShutdownDoesNotWaitForADeadPeer(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
	for name, c := range map[string]deadPeer{
		"HTTP":                 {protocol: mesh.HTTP, reads: true},
		"TCP, closed window":   {protocol: mesh.TCP},
		"beside a slow HTTP/2": {protocol: mesh.HTTP, reads: true, slowClient: true},
	} {
		t.Run(name, func(t *testing.T) { withPodPair(t, c.test) })
	}
}

type deadPeer struct {
	protocol mesh.Protocol
	// reads is set if the client's TCP window is open when it dies.
	reads bool
	// slowClient adds a live client that has stopped reading.
	slowClient bool
}

func (d deadPeer) test(t *testing.T, w *podPair) {
	const size, filePort, deadIP = 700_000, 7020, "192.0.2.3"
	c := w.client
	address := fmt.Sprint(webIP, ":", filePort)
	stuck := make(chan struct{})
	written := make(chan struct{})
	app := &http.Server{Protocols: new(http.Protocols)}
	app.Protocols.SetHTTP1(true)
	app.Protocols.SetUnencryptedHTTP2(true)
	app.Handler = http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(out)
		if r.URL.Path == "/file" {
			out.Header().Set("Content-Length", fmt.Sprint(size))
			out.Write(make([]byte, size))
			control.Flush()
			close(written)
			return
		}
		defer close(stuck)
		for err := error(nil); err == nil; _, err = out.Write(make([]byte, 64<<10)) {
			control.SetWriteDeadline(time.Now().Add(2 * time.Second))
		}
	})
	go app.Serve(w.web.listen(filePort))
	put(w.table, service("web", 1, port(80, d.protocol, web(filePort, true))))
	c.ip("addr add " + deadIP + "/24 dev eth0")
	w.startCaptured()

	var slow *http.Response
	if d.slowClient {
		http2 := c.transport(uncaptured)
		http2.Protocols = new(http.Protocols)
		http2.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
		http2.Protocols.SetUnencryptedHTTP2(true)
		defer http2.CloseIdleConnections()
		slow = pkitest.Must((&http.Client{Transport: http2}).Get("http://" + address + "/file"))
		<-written
	}
	var conn net.Conn
	must(t, c.inside(func() (err error) {
		unix.Setfsuid(uncaptured)
		defer unix.Setfsuid(0)
		conn, err = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(deadIP)}}).Dial("tcp", address)
		return err
	}))
	defer conn.Close()
	if download := getOn(t, conn, "/endless"); d.reads {
		go io.Copy(io.Discard, download.Body)
	} else {
		<-stuck
	}
	c.ip("addr del " + deadIP + "/24 dev eth0")
	<-stuck // the application has given up, and closed its socket

	proxy := w.web.drainer()
	must(t, proxy.Start(t.Context()))
	finish := func(limit time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return proxy.Finish(ctx)
	}
	if slow != nil {
		if finish(10*time.Second) == nil { // longer than it takes to find that the other peer is gone
			t.Error("the proxy may exit before the live client's download is delivered")
		}
		if n, err := io.Copy(io.Discard, slow.Body); n != size {
			t.Errorf("the live client got %d of %d bytes: %v", n, size, err)
		}
	}
	// This is the default grace period. The proxy would close the connection itself only later.
	must(t, finish(30*time.Second))
}
