package httpguard

import (
	"strings"
	"testing"
)

func TestFirstLines(t *testing.T) {
	table := transitions()
	if tableAt+len(table) > textsAt || messageAt+len(Message) > tableAt {
		t.Fatalf("a table of %d bytes, or the message, does not fit", len(table))
	}
	for want, lines := range map[verdict][]string{
		isHTTP: {
			"GET / HTTP/1.1\r\n", "GET / HTTP/1.0\n", "\r\n\n \tGET / HTTP/1.1\r\n", "PRI * HTTP/2.0\r\n",
			"get / http/1.1\r\n", "M-SEARCH * HTTP/1.1\r\n", "x!\t/\tHTTP/1.1\r", "OPTIONS * HTTP/1.1 more\r\n",
			"get /a b HTTP/1.1 \r\n", "get\xa0/\x85HTTP/1.1\r\n", "get /\x00 HTTP/1.1\r\n", "get HTTP/1.1\r\n",
			"GET key\r\n", "POST x://web/ RTSP/1.0\r\n", "PURGE /\r\n", "OPTIONS / RTSP/1.0\r\n",
			"get /" + strings.Repeat("a", 1<<20) + " HTTP/1.1\r\n",
		},
		isOther: {
			"EHLO client.example\r\n", "USER anonymous\r\n", "*2\r\n$3\r\nGET\r\n", "PING\r\n", "get /key\r\n",
			"SSH-2.0-OpenSSH_9.6\r\n", "\x16\x03\x01", "\x00\x00\x00\x08", "\x20\x00\x00\x01", "AMQP\x00",
			"OPTIONS rtsp://camera/ RTSP/1.0\r\n", "GETS 1\r\n", "a b xHTTP/1.1\n",
			`<13>Dec 26 web: "GET / HTTP/1.1" 200` + "\n",
		},
		undecided: {"", "\r\n", "ruok", "GET", "get / HTTP"},
	} {
		for _, line := range lines {
			state := 0
			for _, c := range []byte(line) {
				state = int(table[state*256+int(c)])
			}
			if state > int(isOther) {
				state = int(undecided)
			}
			if verdict(state) != want {
				t.Errorf("%.60q: verdict %d, want %d", line, state, want)
			}
		}
	}
}
