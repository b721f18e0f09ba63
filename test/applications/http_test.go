package applications

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"time"
)

const (
	httpPort  = 8080
	httpAsTCP = 8081
)

// unusualResponses are accepted by curl, which prints the status of each part.
var unusualResponses = []struct{ name, response, direct, proxied string }{
	{"chunked-twice", "200 OK\nTransfer-Encoding: chunked\nTransfer-Encoding: chunked\n\n0\n\n", "200", "502"},
	{"length-twice", "200 OK\nContent-Length: 2\nContent-Length: 2\n\nok", "200", "502"},
	{"length-and-chunked", "200 OK\nContent-Length: 5\nTransfer-Encoding: chunked\n\n0\n\n", "200", "502"},
	{"204-chunked", "204 No Content\nTransfer-Encoding: chunked\n\n", "204", "502"},
	{"204-length", "204 No Content\nContent-Length: 4\n\n", "204", "502"},
	{"space-in-name", "200 OK\nMy Header: 1\nContent-Length: 0\n\n", "200", "502"},
	{"space-before-colon", "200 OK\nHeader : 1\nContent-Length: 0\n\n", "200", "502"},
	{"two-hints", "103 Early Hints\n\nHTTP/1.1 103 Early Hints\n\nHTTP/1.1 200 OK\nContent-Length: 0\n\n",
		"103 103 200", "103 200"},
}

// unusualRequests are curl's arguments, with what the server receives or the status with which a proxy refuses.
var unusualRequests = []struct{ args, direct, proxied string }{
	{`-X OPTIONS --request-target '*'`, "OPTIONS *", "404"},
	{`-X REFRESH`, "REFRESH /", "400"},
	{`--request-target /é`, "GET /é", "400"},
	{`--request-target /a%00`, "GET /a%00", "400"},
	{`--request-target '/a#b'`, "GET /a#b", "400"},
	{`--request-target http://server/a`, "GET http://server/a", "GET /a"},
	{`--request-target '/a/../b\%7E{'`, `GET /a/../b\%7E{`, "GET /b/~%7B"},
	{`--request-target '/a|b'`, "GET /a|b", "GET /a%7Cb"},
	{`-H 'Referer: http://a/#b'`, "GET /; Referer: http://a/#b", "GET /"},
	{`-H 'Referer: http://a/b c'`, "GET /; Referer: http://a/b c", "GET /"},
	{`-H 'Authorization: a' -H 'Authorization: b'`, "GET /; Authorization: a; Authorization: b",
		"GET /; Authorization: a,b"},
	{`-H 'Content-Type: a' -H 'Content-Type: b'`, "GET /; Content-Type: a; Content-Type: b",
		"GET /; Content-Type: a,b"},
	{`--http2`, "GET /; Upgrade: h2c", "GET /"},
}

var echoedHeader = regexp.MustCompile(`^(Referer|Authorization|Content-Type|Upgrade):`)

// httpMessages confirms the manual's list of the messages that Envoy rejects or changes.
func httpMessages(r *run) {
	for _, port := range []int{httpPort, httpAsTCP} {
		go serveHTTP(r.a.Listen(r, fmt.Sprint(":", port)))
	}
	request := func(port int, args string) string {
		out := r.sh(r.client, fmt.Sprintf("curl -sS -m 20 -w '\n%%{http_code}' %s server:%d", args, port))
		return strings.TrimSuffix(regexp.MustCompile(`(?s).*\n(4..)$`).ReplaceAllString(out, "$1"), "\n200")
	}
	statuses := func(port int, name string) string {
		return r.sh(r.client, fmt.Sprintf(
			"curl -sS -m 20 -D - -o /dev/null server:%d/%s | awk '/^HTTP/ { print $2 }' | xargs", port, name))
	}
	r.expect("an ordinary request", request(httpPort, "-H 'Referer: http://a/b'"), "GET /; Referer: http://a/b")
	r.differs(sharedAddress, "the source", request(httpPort, "--request-target /source"), r.client.ip, sharedIP)

	for _, c := range unusualResponses {
		r.differs(strictHTTP, c.name, statuses(httpPort, c.name), c.direct, c.proxied)
		r.expect(c.name+", declared as TCP", statuses(httpAsTCP, c.name), c.direct)
	}
	r.await("the proxy's log names the cause of 502", func() string {
		return fmt.Sprint(!r.proxies || strings.Contains(r.a.proxy.Log(), `UPE"`))
	}, "true")
	for _, c := range unusualRequests {
		r.differs(strictHTTP, c.args, request(httpPort, c.args), c.direct, c.proxied)
		r.expect(c.args+", declared as TCP", request(httpAsTCP, c.args), c.direct)
	}

	halfClosed := func(port int) string {
		return r.sh(r.client, fmt.Sprintf(`printf 'GET /slow HTTP/1.1\r\nHost: server\r\n\r\n' |
			nc.openbsd -N -w 20 server %d | sed -n 1p`, port))
	}
	r.differs(halfClosedHTTP, "a half-closed request", halfClosed(httpPort), "HTTP/1.1 200 OK", "")
	r.expect("a half-closed request, declared as TCP", halfClosed(httpAsTCP), "HTTP/1.1 200 OK")
}

// serveHTTP does without net/http, which would correct the messages.
func serveHTTP(l net.Listener) {
	for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
		go func() {
			defer conn.Close()
			var echo []string
			for lines := bufio.NewScanner(conn); lines.Scan() && lines.Text() != ""; {
				if echo == nil || echoedHeader.MatchString(lines.Text()) {
					echo = append(echo, strings.TrimSuffix(lines.Text(), " HTTP/1.1"))
				}
			}
			response := respond(strings.Join(echo, "; "), conn.RemoteAddr())
			io.WriteString(conn, "HTTP/1.1 "+strings.ReplaceAll(response, "\n", "\r\n"))
		}()
	}
}

func respond(request string, client net.Addr) string {
	for _, c := range unusualResponses {
		if request == "GET /"+c.name {
			return c.response
		}
	}
	body := request
	switch request {
	case "GET /source":
		body, _, _ = net.SplitHostPort(client.String())
	case "GET /slow":
		time.Sleep(time.Second)
	}
	return fmt.Sprintf("200 OK\nConnection: close\nContent-Length: %d\n\n%s", len(body), body)
}
