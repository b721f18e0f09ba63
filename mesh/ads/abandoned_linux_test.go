package ads_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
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
			if l.name != "upgrade" { // Envoy's HTTP/1 knows no half-close
				halfClose(t, l.client, l.server)
			}
			start(l.name+", download after a half-close", l.server, l.client)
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
		// If both sides have closed, the proxies close their sockets too, and leave the rest to the kernel.
		for _, l := range open() {
			if l.name != "upgrade" {
				halfClose(t, l.client, l.server)
			}
			readers = append(readers, link{l.name + ", download after a half-close", l.client, l.server})
		}
		sizeOf := func(l link) int64 {
			if strings.HasSuffix(l.name, "half-close") {
				return size / 12
			}
			return size
		}
		for _, l := range readers {
			go func() {
				defer l.server.Close()
				l.server.SetDeadline(time.Time{})
				l.server.Write(make([]byte, sizeOf(l)))
			}()
		}
		time.Sleep(6 * time.Second) // longer than two hops wait, and than the kernel by default keeps such a closed socket
		for _, l := range readers {
			l.client.SetDeadline(time.Now().Add(process.Timeout))
			if n, err := io.Copy(io.Discard, l.client); n != sizeOf(l) || err != nil {
				t.Errorf("%s: %d of %d bytes: %v", l.name, n, sizeOf(l), err)
			}
			l.client.Close()
		}
		w.expectNoConnections()
	})
}
