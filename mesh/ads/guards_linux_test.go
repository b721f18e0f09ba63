package ads_test

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// rawClient writes HTTP/2 frames as it likes.
type rawClient struct {
	*http2.Framer
	streams uint32
}

// open starts a request whose body is still to come.
func (c *rawClient) open(headers ...string) (stream uint32) {
	var block bytes.Buffer
	all := append([]string{":method", "POST", ":scheme", "http", ":path", "/", ":authority", "a.example"}, headers...)
	for i := 0; i < len(all); i += 2 {
		hpack.NewEncoder(&block).WriteField(hpack.HeaderField{Name: all[i], Value: all[i+1], Sensitive: true})
	}
	stream = 2*c.streams + 1
	c.streams++
	c.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true})
	return stream
}

// afterFrames sends frames, and then a ping. It returns the proxy's limit on streams, and whether the proxy answered the
// ping or ended the connection.
func afterFrames(conn net.Conn, send func(*rawClient)) string {
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(ioTimeout))
	c := &rawClient{Framer: http2.NewFramer(conn, conn)}
	io.WriteString(conn, http2.ClientPreface)
	c.WriteSettings()
	var streams uint32
	for pongs := 0; pongs < 2; { // the first answer may overtake a GOAWAY
		frame, err := c.ReadFrame()
		if timeout, is := err.(net.Error); is && timeout.Timeout() {
			return "timeout"
		}
		if _, away := frame.(*http2.GoAwayFrame); away || err != nil {
			return fmt.Sprint(streams, " streams, ended")
		}
		if settings, is := frame.(*http2.SettingsFrame); is && !settings.IsAck() {
			streams, _ = settings.Value(http2.SettingMaxConcurrentStreams)
			c.WriteSettingsAck()
			send(c)
			c.WritePing(false, [8]byte{})
		}
		if _, is := frame.(*http2.PingFrame); is {
			pongs++
			c.WritePing(false, [8]byte{})
		}
	}
	return fmt.Sprint(streams, " streams, open")
}

func cancels(n int) func(*rawClient) {
	return func(c *rawClient) {
		for range n {
			c.WriteRSTStream(c.open(), http2.ErrCodeCancel)
		}
	}
}

func TestClientsWithoutACertificateKeepEnvoysLimits(t *testing.T) {
	floods := map[string]func(*rawClient){
		"canceled streams": cancels(2000),
		"empty frames": func(c *rawClient) {
			stream := c.open()
			for range 10 {
				c.WriteData(stream, false, nil)
			}
		},
		"priorities": func(c *rawClient) {
			for range 1000 {
				c.WritePriority(1, http2.PriorityParam{Weight: 1})
			}
		},
		"a malformed request": func(c *rawClient) { c.open("content-length", "none") },
	}
	t.Parallel()
	e := newEdge(t)
	dial := func(port int) net.Conn { return pkitest.Must(e.client.dial(uncaptured, fmt.Sprint(webIP, ":", port))) }
	own := issue(e.ca, "client")
	for name, client := range map[string]struct {
		dial            func() net.Conn
		streams, floods string
	}{
		"plaintext": {func() net.Conn { return dial(otherHTTPPort) }, "1024", "ended"},
		"HTTPS": {func() net.Conn {
			return tls.Client(dial(httpPort), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
		}, "128", "ended"},
		"mutual TLS": {func() net.Conn {
			return tls.Client(dial(otherHTTPPort), &tls.Config{
				InsecureSkipVerify: true, NextProtos: []string{"istio-h2", "h2"},
				Certificates: []tls.Certificate{{Certificate: [][]byte{own.Chain[0].Raw}, PrivateKey: own.Key}},
			})
		}, "2147483647", "open"},
	} {
		if got := afterFrames(client.dial(), cancels(100)); got != client.streams+" streams, open" {
			t.Errorf("%s, a few canceled streams: %s", name, got)
		}
		for flood, send := range floods {
			if got, want := afterFrames(client.dial(), send), client.streams+" streams, "+client.floods; got != want {
				t.Errorf("%s, %s: got %s, want %s", name, flood, got, want)
			}
		}
	}
}
