package ads_test

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func request(target, host string, headers ...string) string {
	return "GET " + target + " HTTP/1.1\r\n" + strings.Join(append(headers, "Host: "+host), "\r\n") + "\r\n\r\n"
}

// exchange sends text as it is. It returns the response's body, another status than 200, or "closed".
func (p *pod) exchange(uid int, address, text string) string {
	conn, err := p.dial(uid, address)
	if err != nil {
		return "closed"
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(ioTimeout))
	io.WriteString(conn, text)
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "closed"
	}
	if body, _ := io.ReadAll(r.Body); r.StatusCode == http.StatusOK {
		return string(body)
	}
	return strconv.Itoa(r.StatusCode)
}

// spellings returns pairs of a request target and a host, of which many may mean /admin or staff.example.
func spellings() (all [][2]string) {
	for _, host := range []string{
		"staff.example", "staff.example.", "STAFF.example", "staff.example:1", "staff.example.:1", "staff.example:",
		"staff.example..", "staff.example:x", "staff.example.:1.", "[staff.example]", "staff.example:1:2",
		"staff%2Eexample", "x@staff.example", "staff.example,a.example",
	} {
		all = append(all, [2]string{"/", host}, [2]string{"http://" + host + "/", "a.example"})
	}
	parts := []string{
		"/", "/", "/", "%2F", "%2f", "%5C", `\`, "./", "../", "..", "%2e", "%2E%2e", "x", "x/", ";", ";x", "%3B", "%25",
		"%252F", "%%32F", "%2%46", "%%32e", "%00", "%20", "%3F", "%23", "?", "#", "%c0%af",
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range 1500 {
		target := "/"
		for range r.IntN(5) {
			target += parts[r.IntN(len(parts))]
		}
		name := []string{"admin", "admin", "/admin", "%61dmin", "%%361dmin", "ad%6Din/x"}[r.IntN(6)]
		all = append(all, [2]string{target + name, "a.example"})
	}
	return all
}

// startServers starts Traefik on port 8000, with the guide's configuration, and nginx on port 8001. Both answer
// "restricted" for what they, or the application behind Traefik, take for /admin or staff.example. Port 8002 answers
// with the path.
func (e *edge) startServers() {
	t := e.web.t
	dir := e.web.t.TempDir()
	e.web.serve("127.0.0.1:7000", nil, func(out http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasPrefix(path.Clean(r.URL.Path), "/admin") || r.Header.Get("Route") != "":
			fmt.Fprint(out, "restricted")
		case r.URL.Path == "/client":
			for _, name := range []string{"X-Real-Ip", "X-Forwarded-For", "X-Forwarded-Proto", "X-Forwarded-Host"} {
				fmt.Fprint(out, r.Header[name])
			}
		default:
			fmt.Fprint(out, "public")
		}
	})
	e.web.serve(":8002", nil, func(out http.ResponseWriter, r *http.Request) { fmt.Fprint(out, r.URL.EscapedPath()) })
	guide := string(pkitest.Must(os.ReadFile("../../docs/traffic/gateways.md")))
	flags := regexp.MustCompile(`(?m)^--entryPoints\S+`).FindAllString(guide, -1)
	temporary := ""
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		temporary += kind + "_temp_path " + dir + ";"
	}
	for name, text := range map[string]string{
		"nginx.conf": `daemon off; master_process off; user root; pid nginx.pid; events {}
			http { access_log off; ` + temporary + `
			server { listen 8001; location / { return 200 public; } location /admin { return 200 restricted; } }
			server { listen 8001; server_name staff.example; return 200 restricted; } }`,
		"routes.yaml": `http: {services: {app: {loadBalancer: {servers: [{url: "http://127.0.0.1:7000"}]}}},
  middlewares: {mark: {headers: {customRequestHeaders: {Route: restricted}}}},
  routers: {all: {rule: 'PathPrefix("/")', service: app},
    admin: {rule: 'PathPrefix("/admin") || Host("staff.example")', service: app, middlewares: [mark]}}}`,
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	for name, command := range map[string][]string{
		"nginx": {process.Tool(t, "nginx"), "-p", dir, "-e", "stderr", "-c", filepath.Join(dir, "nginx.conf")},
		"traefik": append([]string{filepath.Join(process.Tool(t, "traefik"), "bin/traefik"),
			"--global.checkNewVersion=false", "--providers.file.filename=routes.yaml"}, flags...),
	} {
		inPod := fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), e.web.netns.Fd())
		process.Start(t, process.Config{Name: name, Path: "nsenter", Dir: dir, Args: append([]string{inPod}, command...)})
	}
}

func TestWhatReachesAdminWasAllowedForAdmin(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	e.startServers()
	e.label(policy.Disable, gateway.ProxiesLabel, "0")
	policies := pkitest.Must(policy.NewEffective(e.set))
	for _, port := range []string{":8000", ":8001"} {
		e.expect("http://"+webIP+port, "public", nil)
		meant := 0
		for _, s := range spellings() {
			got := e.client.exchange(uncaptured, webIP+port, request(s[0], s[1]))
			if got == "restricted" {
				t.Errorf("%s: %q passes the rule", port, s)
			}
			if e.web.exchange(uncaptured, "127.0.0.1"+port, request(s[0], s[1])) == "restricted" {
				meant++
			}
			d := policies.Decide(policy.Query{
				Peer:    policy.Peer{Source: netip.MustParseAddr(clientIP)},
				Request: &policy.Request{Method: "GET", Path: s[0], Host: s[1]},
			})
			decided := s[0][0] == '/' && (got == "public" || got == "403")
			if decided && (d.Outcome == policy.Allowed) != (got == "public") {
				t.Errorf("%s: %q gets %s, but Decide says: %s", port, s, got, d.Why)
			}
		}
		if meant < 200 {
			t.Errorf("%s: without the proxy, only %d spellings are restricted", port, meant)
		}
	}
	arrives := func(sent, want string) {
		t.Helper()
		e.web.expect(sent, want, func() string {
			return e.client.exchange(uncaptured, webIP+":8002", request(sent, "a.example"))
		})
	}
	for _, honest := range []string{"/projects/group%2Fproject", "/api/queues/%2F/orders", "/@scope%2fname", "/a%5Cb"} {
		arrives(honest, honest)
	}
	arrives("/a//b", "/a/b")
	arrives("/a%2F..%2Fb", "403")
	e.expect("http://"+webIP+":8001/a;x/b", "403", nil)
	e.label(policy.Disable, gateway.ProxiesLabel, "0", gateway.DecodePathsLabel, "true")
	arrives("/api/queues/%2F/orders", "/api/queues/orders")
	e.label(policy.Disable, gateway.HTTPSLabel, "8000", gateway.KeepPathsLabel, "true")
	e.expect("http://"+webIP+":8001/a;x/b", "public", nil)
	e.expect("https://"+webIP+":8000/client", "[192.0.2.1][192.0.2.1, 127.0.0.6][https][192.0.2.2:8000]", http.Header{
		"X-Real-Ip": {office}, "X-Forwarded-For": {office}, "X-Forwarded-Host": {"forged"}, "X-Forwarded-Proto": {"ftp"},
	})
}

func TestAGatewayPassesOnOnlyWhatItsProxiesSay(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	e.web.serve(":7000", nil, func(out http.ResponseWriter, r *http.Request) {
		r.Header.Del("X-Envoy-External-Address")
		fmt.Fprint(out, r.Header)
	})
	expect := func(port, text, want string) {
		t.Helper()
		e.web.expect(text, want, func() string { return e.client.exchange(uncaptured, webIP+port, text) })
	}
	forged := request("/", "a.example", "X-Forwarded-For: 10.6.6.6, [2001:db8::7]:443", "X-Forwarded-Proto: https",
		"X-Real-Ip: a", "X_Real_Ip: a", "Forwarded: a", "True-Client-Ip: a", "X-Original-Url: /admin",
		"X_Forwarded_For: a", "X-Forwarded-Prefix: /a")
	e.label(policy.Disable, gateway.ProxiesLabel, "0")
	expect(":7000", forged, "map[X-Forwarded-For:[192.0.2.1] X-Forwarded-Proto:[http] X-Real-Ip:[192.0.2.1]]")
	e.label(policy.Disable, gateway.ProxiesLabel, "1")
	expect(":7000", forged, "map[X-Forwarded-For:[2001:db8::7,192.0.2.1] X-Forwarded-Prefix:[/a] "+
		"X-Forwarded-Proto:[https] X-Real-Ip:[2001:db8::7]]")
	expect(":8081", request("/", "a.example"), "plain")
	for _, unreadable := range []string{"unknown", office + ",", "999.1.1.1", office + ":x"} {
		expect(":8081", request("/", "a.example", "X-Forwarded-For: "+unreadable), "403")
	}
	e.label(policy.Disable, gateway.ProxiesLabel, "16")
	expect(":8081", request("/admin", "a", "X-Forwarded-For: "+office+":1"+strings.Repeat(", 10.0.0.1", 15)), "plain")
	expect(":8081", request("/", "a", "X-Forwarded-For: "+office), "403")

	e.label(policy.Disable, gateway.ProxyProtocolLabel, "8081")
	admin := request("/admin", "a.example")
	// The headers name other destinations, to which the proxy must not connect.
	expect(":8081", "PROXY TCP4 "+office+" "+webIP+" 5000 7000\r\n"+admin, "plain")
	expect(":8081", "PROXY TCP4 10.6.6.6 203.0.113.1 5000 443\r\n"+admin, "403")
	expect(":8081", "PROXY TCP6 2001:db8::7 fd00::2 5000 7000\r\n"+request("/", "a"), "closed")
	expect(":8081", request("/", "a.example"), "closed")
	expect(":8080", request("/", "a.example"), "plain")
	const version2 = "\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c" + "\xc6\x33\x64\x07" + "\x7f\x00\x00\x01" + "\x13\x88\x3a\x98"
	expect(":8081", version2+admin, "plain")
}
