package ads_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/wasm/httpguard"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The ports of an application that the tests script, and one on which nothing listens.
const scriptedPort, exitedPort = 7010, 7011

// scripted is an HTTP/1.1 application that ignores methods and upgrades unless the path tells it otherwise, and never
// closes a connection on its own.
type scripted struct {
	sawSecret atomic.Bool
	dropped   sync.Map // paths
}

func (p *pod) listen(port int) (l net.Listener) {
	must(p.t, p.inside(func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprint(":", port))
		return err
	}))
	p.t.Cleanup(func() { l.Close() })
	return l
}

func (s *scripted) serve(l net.Listener) {
	for c, err := l.Accept(); err == nil; c, err = l.Accept() {
		go func() {
			defer c.Close()
			for in := bufio.NewReader(c); s.answer(in, c); {
			}
		}()
	}
}

func (s *scripted) answer(in *bufio.Reader, c net.Conn) (again bool) {
	var head string
	for !strings.HasSuffix(head, "\r\n\r\n") {
		line, err := in.ReadString('\n')
		if head += line; strings.Contains(line, "/secret") {
			s.sawSecret.Store(true)
		}
		if err != nil {
			return false
		}
	}
	r, err := http.ReadRequest(bufio.NewReader(io.MultiReader(strings.NewReader(head), in)))
	if err != nil {
		return false
	}
	body, _ := io.ReadAll(r.Body)
	status := "200 Fine"
	headers := "sOME-cASE: 1\r\n"
	switch path := r.URL.Path; {
	case path == "/switch":
		fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n%s",
			r.Header.Get("Upgrade"), body)
		io.Copy(c, in)
		return false
	case r.Host == "tunnel:443":
		io.WriteString(c, "HTTP/1.1 200 OK\r\n\r\n")
		io.Copy(c, in)
		return false
	case path == "/trailer":
		io.WriteString(c, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nSum: 7\r\n\r\n")
		return true
	case path == "/drop":
		return false
	case strings.HasPrefix(path, "/drop-once"):
		if _, before := s.dropped.LoadOrStore(path, true); !before {
			return false
		}
	case path == "/cookies":
		headers = strings.Repeat("Set-Cookie: a="+strings.Repeat("b", 300)+"\r\n", 500)
	case path == "/busy":
		status = "503 Busy"
	}
	fmt.Fprintf(c, "HTTP/1.1 %s\r\n%sContent-Length: %d\r\n\r\n%s%s", status, headers, len(head)+len(body), head, body)
	return true
}

// converse alternately sends a text and reads until another has arrived. It returns all that it has read, followed by
// "<closed>" if the connection was closed first.
func converse(c net.Conn, steps ...string) string {
	defer c.Close()
	c.SetDeadline(time.Now().Add(ioTimeout / 3))
	var got []byte
	buffer := make([]byte, 256<<10)
	for i := 0; i < len(steps); i += 2 {
		io.WriteString(c, steps[i])
		for from := len(got); !strings.Contains(string(got[from:]), steps[i+1]); {
			n, err := c.Read(buffer)
			if got = append(got, buffer[:n]...); err != nil {
				if timeout, ok := err.(net.Error); ok && timeout.Timeout() {
					return string(got) + "<timeout>"
				}
				return string(got) + "<closed>"
			}
		}
	}
	return string(got)
}

func head(line string, headers ...string) string {
	return line + " HTTP/1.1\r\n" + strings.Join(append([]string{"Host: web"}, headers...), "\r\n") + "\r\n\r\n"
}

func offer(line, protocol string, headers ...string) string {
	return head(line, append(headers, "Connection: Upgrade", "Upgrade: "+protocol)...)
}

func connect(host string) string {
	return "CONNECT " + host + " HTTP/1.1\r\nHost: " + host + "\r\n\r\n"
}

func denySecrets(s *policy.Set) {
	exactly := func(text string) []policy.Value { return []policy.Value{{Type: policy.Exact, Text: text}} }
	s.Authorizations = []*policy.Authorization{{
		Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: "secrets"}, Action: policy.Deny,
		Target: policy.Target{Namespace: "shop"}, Rules: []policy.Rule{
			{To: []policy.Clause{{{Field: policy.FieldPath, Values: exactly("/secret")}}}},
			{When: policy.Clause{{Field: policy.FieldHeader, Key: []string{"upgrade"}, Values: exactly("banned")}}},
		},
	}}
}

func TestHTTPPassesAsSent(t *testing.T) {
	const closed, anything = "<closed>", "\x00" // which never arrives
	large := "X-Large: " + strings.Repeat("a", 200_000) + "z"
	secret := head("GET /secret")
	many := strings.Repeat("X-Many: 1\r\n", 500) + "X-Last: 1"
	type conversation struct {
		steps       []string
		want, lacks string // in the answer
	}
	everywhere := map[string]conversation{
		"case and reason": {steps: []string{head("GET /", "mY-nAME: 1"), "mY-nAME"}, want: "200 Fine\r\nsOME-cASE"},
		"no added header": {steps: []string{head("GET /", "X-Chancery-Upgrade: x"), "\r\n\r\nGET"}, lacks: "pgrade"},
		"unlisted offer":  {steps: []string{head("GET /", "Upgrade: x"), "\r\n\r\nGET"}, lacks: "pgrade"},
		"large header":    {steps: []string{head("GET /", large), large}},
		"many headers":    {steps: []string{head("GET /", many), "X-Last"}},
		"many cookies":    {steps: []string{head("GET /cookies"), "GET /cookies"}},
		"trailer":         {steps: []string{head("GET /trailer"), "sum: 7"}},
		"own 503":         {steps: []string{head("GET /busy"), "503 Busy"}},
		"TLS offered": {
			steps: []string{offer("GET /1", "TLS/1.2"), "GET /1", offer("GET /2", "h2c, TLS/1.0"), "GET /2"},
			lacks: "TLS",
		},
		"declined":           {steps: []string{offer("GET /", "other/1"), "other/1"}, want: "200 Fine"},
		"accepted":           {steps: []string{offer("GET /switch", "SPDY/3.1"), "SPDY/3.1", "ping", "ping"}},
		"WebSocket":          {steps: []string{offer("GET /switch", "websocket"), "101 ", "ping", "ping"}},
		"early data":         {steps: []string{offer("GET /switch", "x") + "1", "\r\n\r\n1", "2", "2"}, lacks: "\n11"},
		"CONNECT":            {steps: []string{connect("tunnel:443"), "200 ", "ping\n", "ping", "GET /\n", "GET /"}},
		"closed":             {steps: []string{head("GET /drop"), anything}, want: closed, lacks: "HTTP"},
		"closed after reuse": {steps: []string{head("GET /1"), "GET /1", head("POST /drop"), anything}, lacks: " 503"},

		// What doc.go lists as changed or refused.
		"OPTIONS *":     {steps: []string{head("OPTIONS *"), "404 "}},
		"raw UTF-8":     {steps: []string{head("GET /é"), "400 "}},
		"custom method": {steps: []string{head("GET /"), "GET /", head("FROB /"), "400 "}},
		"upgrade with a body": {
			steps: []string{offer("POST /", "other", "Content-Length: 12") + "twelve bytes", "bytes"}, lacks: "other",
		},
		"upgrade with chunks": {
			steps: []string{offer("POST /", "other", "Transfer-Encoding: chunked") + "1\r\nx\r\n0\r\n\r\n", "403 "},
		},
		"absolute URL": {steps: []string{head("GET http://web/path"), "GET /path"}},
	}
	guarded := map[string]conversation{
		"denied":          {steps: []string{secret, "403 "}},
		"denied upgrade":  {steps: []string{offer("GET /switch", "banned", "X-Chancery-Upgrade: other"), "403 "}},
		"denied by path":  {steps: []string{offer("GET /secret", "websocket"), "403 "}},
		"after unlisted":  {steps: []string{head("GET /", "Upgrade: other") + secret, "403 "}},
		"after upgrade":   {steps: []string{offer("GET /", "other") + secret, anything}, want: "200 Fine"},
		"after WebSocket": {steps: []string{offer("GET /", "websocket") + secret, anything}, want: "200 "},
		"after no name":   {steps: []string{offer("GET /", "") + secret, "200 "}},
		"after decline":   {steps: []string{offer("GET /", "other"), "200 ", secret, anything}, want: closed},
		"after body": {
			steps: []string{offer("POST /", "other", "Content-Length: 1") + "x", "200 ", secret, anything},
		},
		"with body":     {steps: []string{offer("POST /", "x", "Content-Length: 0") + secret, anything}, want: "200 "},
		"after failure": {steps: []string{offer("GET /drop", "other") + secret, anything}, want: closed},
		"after CONNECT": {steps: []string{connect("web:80"), "200 ", secret, anything}, want: closed},
		"with CONNECT":  {steps: []string{connect("web:80") + secret, anything}, want: closed},
	}
	withPodPair(t, func(t *testing.T, w *podPair) {
		const bareScripted, bareExited = bareTLSPort + 1, bareTLSPort + 2
		app := new(scripted)
		c := w.client
		go app.serve(w.web.listen(scriptedPort))
		// Loopback is not captured, so this stands for a server without a proxy.
		bare := func(port uint16) mesh.Endpoint { return mesh.Endpoint{Address: "127.0.0.1", Port: port} }
		go app.serve(c.listen(bareScripted))
		put(w.table, service("web", 1,
			port(80, mesh.HTTP, web(scriptedPort, true)), port(81, mesh.HTTP, web(exitedPort, true)),
			port(82, mesh.HTTP, bare(bareScripted)), port(83, mesh.HTTP, bare(bareExited))))
		w.web.enforce(policy.PeerModes{Mode: policy.Permissive}, denySecrets)
		w.startCaptured()
		c.expectGet(uncaptured, fmt.Sprint("http://", webIP, ":", httpPort), "plain")

		for _, path := range []struct {
			name            string
			uid             int
			running, exited string
		}{
			{"both proxies", captured, "10.96.0.1:80", "10.96.0.1:81"},
			{"server's proxy", uncaptured, fmt.Sprint(webIP, ":", scriptedPort), fmt.Sprint(webIP, ":", exitedPort)},
			{"client's proxy", captured, "10.96.0.1:82", "10.96.0.1:83"},
		} {
			check := func(name, address string, v conversation) {
				got := converse(pkitest.Must(c.dial(path.uid, address)), v.steps...)
				if ends := v.steps[len(v.steps)-1] == anything; strings.HasSuffix(got, closed) != ends ||
					strings.HasSuffix(got, "<timeout>") || !strings.Contains(got, v.want) ||
					(v.lacks != "" && strings.Contains(got, v.lacks)) {
					t.Errorf("%s, %s: got %.500q", path.name, name, got)
				}
				if app.sawSecret.Swap(false) {
					t.Errorf("%s, %s: a denied request reached the application", path.name, name)
				}
			}
			check("upgrade to a new destination", path.running, everywhere["accepted"])
			for name, v := range everywhere {
				check(name, path.running, v)
			}
			check("exited", path.exited, conversation{steps: []string{head("GET /"), anything}, lacks: "HTTP"})
			// The application closes a connection just as the proxy uses it. Only a safe request is repeated.
			once := "/drop-once/" + path.running
			race := conversation{steps: []string{head("GET " + once), "200 Fine"}}
			if path.name == "client's proxy" { // its next attempt could reach another pod
				race = conversation{steps: []string{head("GET " + once), anything}, lacks: "HTTP"}
			}
			check("race", path.running, race)
			check("unsafe race", path.running,
				conversation{steps: []string{head("POST " + once + "/post"), anything}, lacks: "HTTP"})
			if path.name != "client's proxy" {
				for name, v := range guarded {
					check(name, path.running, v)
				}
			}
		}
		w.web.envoy.WaitLog(t, process.Timeout, httpguard.TunnelMessage)
	})
}
