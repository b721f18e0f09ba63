package hop

import (
	"testing"
)

func TestOnlyARequestLineIsHTTP(t *testing.T) {
	for want, starts := range map[string][]string{
		HTTP1: {
			"GET / HTTP/1.1\r\n", "M-SEARCH * HTTP/1.1\r\n", "CONNECT web:443 HTTP/1.0\r\n", "CONNECT [::1]:443 HTTP/1.1\r\n",
			"POST http://web/a?b HTTP/1.1\r\n", "GET  /caf\xc3\xa9  HTTP/1.1\r\n", "GET /\r\n",
		},
		HTTP2: {"PRI * HTTP/2.0\r\n"},
		TLS:   {"\x16\x03\x01"},
		Other: {
			"CONNECT {\"verbose\":false}\r\n", "CONNECT\n", "GET key\r\n", "GET a/b\r\n", "LIST /\r\n", "FORGET /\r\n", "GE /\n",
			"KEYS *\r\n", "get key\r\n", "ruok", "OPTIONS * RTSP/1.0\r\n", "OPTIONS sip:bob@example.com SIP/2.0\r\n",
			"PROXY TCP4 192.0.2.1", "SSH-2.0", "*2\r\n", "<13>", "AMQP\x00", "\x00", "\x16\x00", "\r\n", "EHLO client\r\n",
		},
		"": {"", "PING", "GET /path", "GET / HTTP/", "\x16"},
	} {
		for _, start := range starts {
			var l line
			for _, c := range []byte(start) {
				l = l.next(c)
			}
			if l.protocol != want {
				t.Errorf("%q: got %q, want %q", start, l.protocol, want)
			}
		}
	}
}

func TestTheModulesMemoryHasRoom(t *testing.T) {
	if end := textsAt + len(texts.Segment().Data); end > tableAt {
		t.Errorf("the texts end at %d", end)
	}
	if end := tableAt + len(automaton().Segment(tableAt).Data); end > bufferAt || bufferAt+MaxLine > queueAt {
		t.Errorf("the table ends at %d, and the buffer at %d", end, bufferAt+MaxLine)
	}
}
