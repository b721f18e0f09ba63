package remote

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/admin/access"
)

func TestParse(t *testing.T) {
	alice := []string{"spiffe://td/admin/alice"}
	for want, c := range map[string]Config{
		"":               {Listen: "0.0.0.0:8443"},
		"0.0.0.0:8445":   {Listen: "0.0.0.0:8443", Admins: alice},
		"[::1]:8445":     {Listen: "[::1]:8443", Viewers: alice},
		"127.0.0.1:0":    {Listen: "127.0.0.1:0", Others: true},
		"127.0.0.1:9000": {Listen: "0.0.0.0:8443", AdminListen: "127.0.0.1:9000"},
	} {
		if s, err := Parse(c); err != nil || s.Listen != want {
			t.Errorf("%+v: got %+v, %v; want to listen on %q", c, s, err, want)
		}
	}
	for want, c := range map[string]Config{
		`admins[0]: "alice" is not a SPIFFE ID`: {Admins: []string{"alice"}},
		"is reserved":                           {Viewers: []string{"spiffe://td/chancery/server"}},
		"already listed in admins":              {Admins: alice, Viewers: alice},
		"the limit is 1000":                     {Admins: make([]string, 1001)},
		"adminListen":                           {AdminListen: "8445"},
		"set adminListen":                       {Listen: ":8445", Admins: alice},
	} {
		if _, err := Parse(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// pipes is a listener whose next connection comes from host.
type pipes struct {
	net.Listener
	host   string
	client net.Conn
}

type pipeFrom struct {
	net.Conn
	host string
}

func (p pipeFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(p.host), Port: 1} }

func (p *pipes) Accept() (server net.Conn, _ error) {
	p.client, server = net.Pipe()
	return pipeFrom{server, p.host}, nil
}

func TestPendingConnectionsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := new(pipes)
		l := &limitedListener{Listener: inner}
		accept := func(host string) net.Conn {
			inner.host = host
			c, _ := l.Accept()
			return c
		}
		open := func(c net.Conn) bool { return c.SetDeadline(time.Time{}) == nil }
		called := func(c net.Conn, hasRole bool) { c.LocalAddr().(access.Watcher).Called(hasRole) }
		pending := func() int { l.mu.Lock(); defer l.mu.Unlock(); return len(l.pending) }

		admitted := accept("192.0.2.1")
		slow := accept("192.0.2.2")
		oldest := accept("192.0.2.1")
		called(admitted, true)
		for range 3 * maxPending {
			accept("192.0.2.1")
		}
		if !open(admitted) || !open(slow) || open(oldest) || pending() != maxPending {
			t.Errorf("after a flood: admitted %t, other host %t, oldest %t, %d pending",
				open(admitted), open(slow), open(oldest), pending())
		}
		<-time.After(pendingTime + time.Second)
		if !open(admitted) || open(slow) || pending() != 0 {
			t.Errorf("later: admitted %t, pending %t, %d pending", open(admitted), open(slow), pending())
		}

		for range pendingRefusals + 1 {
			called(admitted, false)
		}
		if open(admitted) {
			t.Error("a connection stays open after repeated refusals")
		}

		large := accept("192.0.2.1")
		defer large.Close()
		go inner.client.Write(make([]byte, 2*pendingBytes))
		if n, err := io.Copy(io.Discard, large); n > pendingBytes || !errors.Is(err, errPendingBytes) {
			t.Errorf("read %d bytes: %v", n, err)
		}
	})
}
