package httpguard

import (
	"math/rand/v2"
	"strings"
	"testing"
)

var firstLines = map[verdict][]string{
	isHTTP: {
		"GET / HTTP/1.1\r\n", "GET / HTTP/1.0\n", "\r\n\n \tGET / HTTP/1.1\r\n", "PRI * HTTP/2.0\r\n",
		"get / http/1.1\r\n", "M-SEARCH * HTTP/1.1\r\n", "x!\t/\tHTTP/1.1\r", "OPTIONS * HTTP/1.1 more\r\n",
		"get /a b HTTP/1.1 \r\n", "get\xa0/\x85HTTP/1.1\r\n", "get /\x00 HTTP/1.1\r\n", "get HTTP/1.1\r\n",
		"GET key\r\n", "POST x://web/ RTSP/1.0\r\n", "PURGE /\r\n", "OPTIONS / RTSP/1.0\r\n",
		"OPTIONS * RTSP/1.0\r\n", "OPTIONS rtsp://camera/ RTSP/1.0\r\n", "SOURCE x://web ICE/1.0\r\n", "OPTIONS *\r\n",
		"GET_PARAMETER  a+b://web\r\n", "\x00GET / HTTP/1.1\r\n", "\x7f\x16\x03\r\n\x01get /\x85 HTTP/1.1\r\n",
		"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n", "PROXY UNKNOWN\r\n", proxySignature,
		"CONNECT web:443\r\n", "CONNECT {} HTTP/1.1\r\n", "CONNECT {\"a\": 1} HTTP/1.1\r\n", "GET {tag}key\r\n",
		"get /" + strings.Repeat("a", 2*bufferSize) + " HTTP/1.1\r\n",
	},
	isOther: {
		"EHLO client.example\r\n", "USER anonymous\r\n", "*2\r\n$3\r\nGET\r\n", "PING\r\n", "get /key\r\n",
		"SSH-2.0-OpenSSH_9.6\r\n", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03", "\x00\x00\x00\x08\x04\xd2\x16/",
		"AMQP\x00", "OPTIONS sip:bob@example.com SIP/2.0\r\n", "GETS 1\r\n", "a b xHTTP/1.1\n", "QUIT\n",
		"\r\n\r\nQUIT\n", "USER domain/name\r\n", "SET a: /\r\n", "A1 LIST * *\r\n", "\x00\x00\x00\x08GET /key\n",
		`<13>Dec 26 web: "GET / HTTP/1.1" 200` + "\n",
		"CONNECT\n", "CONNECT\r\n", "STOMP\n", "CONNECT {\"verbose\":false,\"name\":\"a b\"}\r\n", "POST\r\n",
	},
	undecided: {"", "\r\n", "ruok", "GET", "GET ", "get / HTTP", "\x20\x00\x00\x01", "OPTIONS rtsp:"},
}

func decide(stream []byte) verdict {
	s := start
	for _, c := range stream {
		s = s.next(c)
	}
	return s.verdict
}

func TestFirstLines(t *testing.T) {
	table := automaton().Segment(tableAt).Data
	if tableAt+len(table) > modeAt || messageAt+len(Message) > tableAt {
		t.Fatalf("a table of %d bytes, or the message, does not fit", len(table))
	}
	for want, lines := range firstLines {
		for _, line := range lines {
			if got := decide([]byte(line)); got != want {
				t.Errorf("%.60q: verdict %d, want %d", line, got, want)
			}
		}
	}
}

// With some lengths, a ClientHello has only control characters before its random bytes.
func TestTLSIsNotTakenForHTTP(t *testing.T) {
	const header = "\x16\x03\x01\x02\x08\x01\x00\x02\x04\x03\x03"
	random := rand.NewChaCha8([32]byte{})
	hello := append([]byte(header), make([]byte, 32)...)
	for range 1_000_000 {
		if random.Read(hello[len(header):]); decide(hello) == isHTTP {
			t.Fatalf("%q is taken for HTTP", hello)
		}
	}
}
