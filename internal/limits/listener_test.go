package limits

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/internal/collect"
)

// hosts is a gRPC listener for a number of pending connections, whatever the process's limit on files.
type hosts struct {
	net.Listener
	limited *listener
	next    string
}

func newHosts(most int) *hosts {
	h := new(hosts)
	h.limited = RPCListener(h, nil).(*listener)
	h.limited.most = most
	return h
}

// talkative is a client that always has more to send.
type talkative struct {
	net.Conn
	host string
}

func (c talkative) RemoteAddr() net.Addr     { return &net.UnixAddr{Name: c.host + ":1"} }
func (talkative) Read(p []byte) (int, error) { return len(p), nil }
func (talkative) Close() error               { return nil }

func (h *hosts) Accept() (net.Conn, error) { return talkative{host: h.next}, nil }

func (h *hosts) connect(host string, n int) (all []net.Conn) {
	h.next = host
	for range n {
		c, _ := h.limited.Accept()
		all = append(all, c)
	}
	return all
}

func callOn(c net.Conn) context.Context {
	return peer.NewContext(context.Background(), &peer.Peer{Addr: c.RemoteAddr()})
}

func countOpen(all ...net.Conn) int {
	return collect.Count(all, func(c net.Conn) bool {
		select {
		case <-Closed(c):
			return false
		default:
			return true
		}
	})
}

func TestAFloodDisplacesOnlyItsOwnConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHosts(64)
		proxy := h.connect("nat", 1)[0]
		Authenticated(callOn(proxy), "proxy")
		honest := h.connect("other", 10)
		time.Sleep(time.Hour)
		start := time.Now()
		flood := h.connect("nat", 12_000)
		if waited := time.Since(start); waited > 2*acceptWait {
			t.Errorf("the flood kept others in the kernel's queue for %v", waited)
		}
		honest = append(honest, h.connect("late", 10)...)
		if countOpen(proxy) != 1 || countOpen(honest...) != 20 || countOpen(flood...) != 44 {
			t.Errorf("open: %d authenticated, %d of other hosts, %d of the flood",
				countOpen(proxy), countOpen(honest...), countOpen(flood...))
		}
		time.Sleep(youngTime)
		if beside := h.connect("nat", 44); countOpen(beside...) != 44 || countOpen(flood...) != 0 {
			t.Errorf("%d new and %d idle connections of one host are open", countOpen(beside...), countOpen(flood...))
		} else {
			honest = append(honest, beside...)
		}
		for _, c := range slices.Concat(honest, flood, []net.Conn{proxy, proxy}) {
			c.Close()
		}
		if l := h.limited; len(l.pending)+l.bytes+len(l.bySource)+len(l.byCaller) != 0 {
			t.Errorf("left over: %d connections, %d bytes, %v, %v", len(l.pending), l.bytes, l.bySource, l.byCaller)
		}
	})
}

func TestWhatPendingConnectionsSendIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHosts(maxPending)
		honest := h.connect("a", 2)
		Authenticated(callOn(honest[0]), "agent")
		_, _ = io.CopyN(io.Discard, honest[0], 2*maxPendingBytes)
		flood := h.connect("b", 500)
		for _, c := range flood {
			_, _ = io.CopyN(io.Discard, c, 256<<10) // such as a part of the largest certificate
		}
		if n := countOpen(flood...); n*(256<<10) > maxPendingBytes || countOpen(honest...) != 2 {
			t.Errorf("open: %d of the flood, %d others", n, countOpen(honest...))
		}
	})
}

func TestOneCredentialKeepsOnlySoManyConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHosts(8)
		open := func(caller func(int) string) int {
			var all []net.Conn
			for i := range 100 {
				all = append(all, h.connect("a", 1)...)
				Authenticated(callOn(all[i]), caller(i))
				time.Sleep(youngTime)
			}
			return countOpen(all...)
		}
		if n := open(func(int) string { return "greedy" }); n != 16 {
			t.Errorf("one caller has %d connections", n)
		}
		if n := open(func(i int) string { return fmt.Sprint(i) }); n != 100 {
			t.Errorf("100 callers of the same host have %d connections", n)
		}
		if n := open(func(int) string { return "" }); n != 100 {
			t.Errorf("callers that the server limits itself have %d connections", n)
		}
	})
}

func TestRepeatedRefusalsCloseAConnection(t *testing.T) {
	c := newHosts(8).connect("a", 1)[0]
	for range 2 {
		Authenticated(callOn(c), "admin")
		for range maxRefusals {
			Refused(callOn(c))
		}
	}
	if countOpen(c) != 1 {
		t.Error("an authenticated call did not reset the count")
	}
	if Refused(callOn(c)); countOpen(c) != 0 {
		t.Error("the connection is still open")
	}
}

// The clients connect at the same moment, and again a second after they have lost a connection.
func TestAFleetReconnectsAtOnce(t *testing.T) {
	const fleet = 5000
	for name, c := range map[string]struct {
		hosts          int
		each, within   time.Duration // to authenticate one client, and all
		mayLoseAttempt bool
	}{
		"nodes":         {fleet, 200 * time.Microsecond, time.Second, false},
		"NAT":           {1, 200 * time.Microsecond, time.Second, false},
		"a slow server": {1, 2 * time.Millisecond, 12 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHosts(maxPending)
				accepting := make(chan struct{}, 1)
				processor := make(chan struct{}, 1)
				var lost atomic.Int32
				attempt := func(i int) bool {
					accepting <- struct{}{}
					conn := h.connect(fmt.Sprint(i%c.hosts), 1)[0]
					<-accepting
					select {
					case processor <- struct{}{}:
						time.Sleep(c.each)
						Authenticated(callOn(conn), fmt.Sprint(i))
						<-processor
					case <-Closed(conn):
					}
					return countOpen(conn) == 1
				}
				start := time.Now()
				var all sync.WaitGroup
				for i := range fleet {
					all.Go(func() {
						for !attempt(i) {
							lost.Add(1)
							time.Sleep(time.Second)
						}
					})
				}
				all.Wait()
				if took := time.Since(start); took > c.within || (lost.Load() > 0 && !c.mayLoseAttempt) {
					t.Errorf("took %v, and lost %d attempts", took, lost.Load())
				}
			})
		})
	}
}

func TestStalledResponsesHoldNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := bufconn.Listen(1 << 10)
		h := NewSlots(2, "tests").Handler(http.HandlerFunc(
			func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 100<<10)) }))
		var ports atomic.Int32
		s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.RemoteAddr = fmt.Sprint("host:", ports.Add(1))
			h.ServeHTTP(w, r)
		})}
		go s.Serve(l)
		defer s.Close()
		for range 2 {
			stalled, _ := l.Dial()
			_, _ = io.WriteString(stalled, "GET / HTTP/1.1\r\nHost: t\r\n\r\n")
		}
		synctest.Wait()
		client := &http.Client{Transport: &http.Transport{
			DialContext: func(context.Context, string, string) (net.Conn, error) { return l.Dial() },
		}}
		defer client.CloseIdleConnections()
		for _, want := range []int{http.StatusServiceUnavailable, http.StatusOK} {
			resp, err := client.Get("http://t")
			if err != nil || resp.StatusCode != want {
				t.Fatalf("got %v, %v; want %d", resp, err, want)
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
			time.Sleep(slotGrace)
		}
	})
}
