package ads_test

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// realServers answer each request with its identity header.
var realServers = map[string]int{
	"Node.js": 7030, "Node.js with its lenient parser": 7031, "nginx": 7032, "nginx with the PROXY protocol": 7033,
}

const (
	nodeScript = `for (const [port, insecureHTTPParser] of [[7030, false], [7031, true]])
		require("http").createServer({insecureHTTPParser},
			(request, response) => response.end(request.headers["x-forwarded-client-cert"])).listen(port)`
	nginxConfig = `daemon off; master_process off; pid pid; events {}
		http {
			access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .;
			scgi_temp_path .;
			server { listen 7032; listen 7033 proxy_protocol; return 200 $http_x_forwarded_client_cert; }
		}`
)

func (p *pod) startRealServers() {
	dir := p.t.TempDir()
	must(p.t, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(nginxConfig), 0o600))
	for tool, args := range map[string][]string{
		"nodejs": {"-e", nodeScript}, "nginx": {"-p", dir, "-c", "nginx.conf", "-e", "stderr"},
	} {
		process.Start(p.t, process.Config{Name: tool, Path: "nsenter", Args: append([]string{
			fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), p.netns.Fd()), process.Tool(p.t, tool),
		}, args...)})
	}
	for name, port := range realServers {
		process.Eventually(p.t, process.Timeout, name, func() error {
			conn, err := p.dial(captured, fmt.Sprint("127.0.0.1:", port))
			if err == nil {
				conn.Close()
			}
			return err
		})
	}
}

// openings returns what a client might send before a request's headers. The long form has many more.
func openings() []string {
	const request = "GET / HTTP/1.1\r\n"
	all := []string{
		request, "\r\n" + request, "OPTIONS * RTSP/1.0\r\n", "DESCRIBE rtsp://web/ RTSP/1.0\r\n",
		"SOURCE x://web/ ICE/1.0\r\n", "OPTIONS *\r\n", "PURGE http://web/\r\n",
		"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n" + request, "PROXY UNKNOWN\r\n" + request,
		"\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00" + request,
	}
	if !process.Full() {
		return all
	}
	for _, method := range []string{"GET", "get", "OPTIONS", "SOURCE", "GET_PARAMETER", "M-SEARCH", "X"} {
		for _, target := range []string{" /", " *", "  x://web", " a1+b://web/", " ://web", " sip:web", " web", "/", ""} {
			for _, version := range []string{" HTTP/1.1", " RTSP/1.0", " ICE/1.0", " SIP/2.0", " ", ""} {
				all = append(all, method+target+version+"\r\n", method+target+version+"\n")
			}
		}
	}
	for c := range 256 {
		for _, line := range []string{
			"#OPTIONS * RTSP/1.0", "OPTIONS#* RTSP/1.0", "OPTIONS #* RTSP/1.0", "OPTIONS # RTSP/1.0",
			"OPTIONS x#://web RTSP/1.0", "OPTIONS x:#/web RTSP/1.0", "X x://web#HTTP/1.1", "#\r\nGET / HTTP/1.1",
			"PROXY#UNKNOWN\r\nGET / HTTP/1.1",
		} {
			all = append(all, strings.Replace(line, "#", string([]byte{byte(c)}), 1)+"\r\n")
		}
	}
	return all
}

// Each stream goes to each server directly. If the server then reads the forged header, the proxy must prevent that.
func TestNoFirstLineCarriesHTTPToRealServers(t *testing.T) {
	const last = "Host: web\r\nConnection: close\r\nX-Forwarded-Client-Cert: forged\r\n\r\n"
	const second = "Host: web\r\nConnection: keep-alive\r\n\r\nGET /admin HTTP/1.1\r\n" + last
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.web.startRealServers()
		setPassthrough(w.table, true)
		w.web.enforce(policy.PeerModes{Mode: policy.Strict})
		w.startCaptured()
		c := w.client
		send := func(port int, alpn, stream string) string {
			return exchange(tls.Client(pkitest.Must(c.dial(uncaptured, fmt.Sprint(webIP, ":", port))), &tls.Config{
				Certificates: []tls.Certificate{
					{Certificate: [][]byte{c.identity.Chain[0].Raw}, PrivateKey: c.identity.Key},
				},
				InsecureSkipVerify: true, NextProtos: []string{alpn},
			}), 0, stream)
		}
		for _, name := range []string{"Node.js", "nginx"} {
			if got := send(realServers[name], "http/1.1", "GET / HTTP/1.1\r\n"+last); !strings.Contains(got, id("client")) {
				t.Fatalf("%s, an ordinary request: got %q", name, got)
			}
			if got := send(realServers[name], "istio", "EHLO client\r\n"); !strings.Contains(got, "400 Bad Request") {
				t.Fatalf("%s, another protocol: got %q", name, got)
			}
		}
		for name, port := range realServers {
			served := 0
			for _, opening := range openings() {
				for _, stream := range []string{opening + last, opening + second} {
					direct := pkitest.Must(w.web.dial(captured, fmt.Sprint("127.0.0.1:", port)))
					if !strings.Contains(exchange(direct, 0, stream), "forged") {
						continue
					}
					served++
					if got := send(port, "istio", stream); got != "" {
						t.Errorf("%s, %q: got %.200q", name, stream, got)
					}
				}
			}
			if t.Logf("%s serves %d of the streams", name, served); served < 4 {
				t.Errorf("%s: that is too few to test the proxy", name)
			}
		}
	})
}
