package ads_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// expectNoConnections waits until neither proxy has a TCP connection, in any listener.
func (w *podPair) expectNoConnections() {
	w.web.t.Helper()
	for _, p := range []*pod{w.client, w.web} {
		p.expect("no connections", "", func() (open string) {
			for line := range strings.Lines(p.admin(`/stats?filter=^listener\..*downstream_cx_active`)) {
				if !strings.HasSuffix(line, ": 0\n") && !strings.Contains(line, "admin") {
					open += line
				}
			}
			return open
		})
	}
}

// fill writes until every buffer on the way is full. It reports on a channel when the write has failed.
func fill(conn net.Conn) (failed <-chan struct{}, blocked func() bool) {
	var mu sync.Mutex
	written, seen, same := 0, 0, 0
	done := make(chan struct{})
	go func() {
		defer close(done)
		chunk := make([]byte, 64<<10)
		for _, err := conn.Write(chunk); err == nil; _, err = conn.Write(chunk) {
			mu.Lock()
			written++
			mu.Unlock()
		}
	}()
	return done, func() bool {
		mu.Lock()
		defer mu.Unlock()
		if same++; written != seen {
			seen, same = written, 0
		}
		return same > 5
	}
}

// A program that gives up with unread data resets its connection. The writer at the other end must then fail too.
func TestAnAbandonedConnectionFreesBothProxiesAndItsPeer(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive}, func(s *policy.Set) {
			allowOnly("other")(s)
			s.Authorizations[0].Action = policy.Deny // so that connections pass the precheck
		})
		open := w.openLinks(t)
		type transfer struct {
			reader  net.Conn
			failed  <-chan struct{}
			blocked func() bool
		}
		all := map[string]transfer{}
		start := func(name string, writer, reader net.Conn) {
			writer.SetDeadline(time.Time{})
			failed, blocked := fill(writer)
			all[name] = transfer{reader, failed, blocked}
		}
		for _, l := range open() {
			start(l.name+", download", l.server, l.client)
		}
		for _, l := range open() {
			start(l.name+", upload", l.client, l.server)
		}
		for _, l := range open() {
			start(l.name+", download after a half-close", l.server, l.halfClose(t))
		}
		w.client.expect("writers that still make progress", "0", func() string {
			moving := 0
			for _, x := range all {
				if !x.blocked() {
					moving++
				}
			}
			return fmt.Sprint(moving)
		})
		for _, x := range all {
			x.reader.Close()
		}
		limit := time.After(process.Timeout)
		for name, x := range all {
			select {
			case <-x.failed:
			case <-limit:
				t.Fatalf("%s: the writer is still blocked", name)
			}
		}
		w.expectNoConnections()
	})
}

// Closing the ends of a hop must not cut off a reader that is only slow, after its peer has sent all and gone.
func TestASlowReaderGetsAllAfterItsPeerHasClosed(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		open := w.openLinks(t)
		const size = 2 << 20 // more than the reader's socket takes, so that the proxies hold the rest
		var readers []link
		for _, l := range open() {
			readers = append(readers, link{l.name + ", download", l.client, l.server})
		}
		for _, l := range open() {
			if l.name == "upgrade" { // Envoy takes the end of an HTTP/1 client's connection for a cancellation
				l.client.Close()
				continue
			}
			readers = append(readers, link{l.name + ", upload", l.server, l.client})
		}
		for _, l := range readers {
			go func() {
				defer l.server.Close()
				l.server.SetDeadline(time.Time{})
				l.server.Write(make([]byte, size))
			}()
		}
		time.Sleep(pastDetection) // longer than the ends of two hops wait for each other
		for _, l := range readers {
			l.client.SetDeadline(time.Now().Add(process.Timeout))
			if n, err := io.Copy(io.Discard, l.client); n != size || err != nil {
				t.Errorf("%s: %d of %d bytes: %v", l.name, n, size, err)
			}
			l.client.Close()
		}
		w.expectNoConnections()
	})
}

// Once both sides have ended, the proxy closes its socket, and leaves the rest of the data to the kernel.
func TestAReaderThatPausesGetsTheEndFromAClosedSocket(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		l := w.web.listenOn(lenientPort)
		put(w.table, service("web", 1, port(81, mesh.Unknown, web(lenientPort, true))))
		w.startCaptured()
		readers := map[net.Conn]int64{}
		for size := int64(96 << 10); size < 400<<10; size += 32 << 10 { // some end in the proxy's socket
			for uid, address := range map[int]string{uncaptured: at(webIP, lenientPort), captured: "10.96.0.1:81"} {
				client := pkitest.Must(w.client.dial(uid, address))
				defer client.Close()
				io.WriteString(client, "a request\n")
				server := pkitest.Must(l.Accept())
				readLine(server)
				readers[link{"", client, server}.halfClose(t)] = size
				go func() {
					defer server.Close()
					server.Write(make([]byte, size))
				}()
			}
		}
		time.Sleep(6 * time.Second) // with TCP_RTO_MAX_MS alone, the kernel gives up after 3 s
		for conn, size := range readers {
			conn.SetDeadline(time.Now().Add(process.Timeout))
			if n, err := io.Copy(io.Discard, conn); n != size {
				t.Errorf("%s: %d of %d bytes: %v", conn.RemoteAddr(), n, size, err)
			}
		}
	})
}
