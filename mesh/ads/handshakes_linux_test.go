package ads_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func presenting(identity *trust.Identity, roots *pkitest.CA) *tls.Config {
	config := &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{identity.Leaf().Raw}, PrivateKey: identity.Key}},
		ClientAuth:   tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool(), SessionTicketsDisabled: true,
	}
	config.ClientCAs.AddCert(roots.Cert)
	return config
}

// serveMutualTLS runs a server without a proxy.
func (p *pod) serveMutualTLS(port uint16, config *atomic.Pointer[tls.Config]) *http.Server {
	var l net.Listener
	must(p.t, p.inside(func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprint(webIP, ":", port))
		return err
	}))
	server := &http.Server{
		ErrorLog: log.New(io.Discard, "", 0),
		Handler:  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "ok") }),
	}
	p.t.Cleanup(func() { server.Close() })
	go server.Serve(tls.NewListener(l, &tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return config.Load(), nil },
	}))
	return server
}

// failures returns the sentences about the peers that fail.
func (a *agent) failures() string {
	var all []string
	for _, f := range a.handshakes.Failures(func(string) bool { return true }) {
		all = append(all, f.Who+" "+f.Does)
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
}

func TestOutboundHandshakesAreReported(t *testing.T) {
	test := func(t *testing.T, w *podPair, proxy ads.Proxy, urls ...string) {
		c := w.client
		other := pkitest.New(t, "other", nil)
		var config atomic.Pointer[tls.Config]
		config.Store(presenting(w.web.identity, w.ca))
		for _, port := range []uint16{7001, 7002} {
			w.web.serveMutualTLS(port, &config).SetKeepAlivesEnabled(false)
		}
		put(w.table, service("web", 1, port(80, mesh.HTTP, web(7001, true)), port(90, mesh.TCP, web(7002, true))))
		c.startEnvoy(proxy)
		c.awaitReady()
		expect := func(when, format string) {
			t.Helper()
			want := ""
			if format != "" {
				want = fmt.Sprintf(format+"\n"+format, "shop/web:80 at "+webIP+":7001", "shop/web:90 at "+webIP+":7002")
			}
			c.expect(when, want, func() string {
				for _, url := range urls {
					c.get(captured, url)
				}
				return c.failures()
			})
		}
		for _, url := range urls {
			c.expectGet(captured, url, "ok")
		}
		stale := presenting(w.web.identity, other)
		old := stale.Clone()
		old.MaxVersion = tls.VersionTLS12
		for _, x := range []struct {
			config *tls.Config
			want   string
		}{
			{old, `%s rejects the proxy of shop/sa/client: TLS alert "unknown ca"`},
			{stale, "%s rejects the proxy of shop/sa/client: it closes each connection since the proxy's SVID changed its root"},
			{presenting(issue(other, "web"), w.ca), "the proxy of shop/sa/client rejects %s: its certificate does not verify"},
		} {
			c.handshakes.Moved("")
			good := config.Swap(x.config)
			expect("the failure", x.want)
			config.Store(good)
			expect("the repair", "")
		}
	}
	t.Parallel()
	t.Run("explicit", func(t *testing.T) {
		withPodPair(t, func(t *testing.T, w *podPair) {
			test(t, w, ads.Proxy{Outbound: []ads.Outbound{
				pkitest.Must(ads.ParseOutbound("7080=shop/web:80")), pkitest.Must(ads.ParseOutbound("7090=shop/web:90")),
			}}, "http://127.0.0.1:7080/", "http://127.0.0.1:7090/")
		})
	})
	t.Run("captured", func(t *testing.T) {
		withPodPair(t, func(t *testing.T, w *podPair) {
			must(t, w.client.inside(func() error {
				return capture.Apply([]netip.Addr{netip.MustParseAddr("192.0.2.99")}, capture.Exclusions{})
			}))
			test(t, w, ads.Proxy{IPs: []netip.Addr{netip.MustParseAddr(clientIP)}},
				"http://10.96.0.1/", "http://10.96.0.1:90/")
		})
	})
}

func TestInboundHandshakesAreReported(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		w.web.enforce(policy.PeerModes{Mode: policy.Strict})
		put(w.table, webService(true))
		w.startExplicit()
		other := pkitest.New(t, "other", nil)
		call := func(config *tls.Config) string {
			transport := w.client.transport(captured)
			defer transport.CloseIdleConnections()
			transport.TLSClientConfig = config
			config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				return &config.Certificates[0], nil // even if the server names another root
			}
			config.InsecureSkipVerify = true
			config.NextProtos = []string{"istio-http/1.1"}
			return fetch(transport, "https://"+webIP+":7080/")
		}
		expect := func(when string, config *tls.Config, want string) {
			t.Helper()
			w.web.expect(when, want, func() string { call(config); return w.web.failures() })
		}
		good := presenting(w.client.identity, w.ca)
		w.web.expect("a request", "mtls client", func() string { return call(good) })
		client := id("client") + " at " + clientIP
		proxy := "the proxy of shop/sa/web"
		expect("another root", presenting(issue(other, "client"), w.ca),
			proxy+" rejects "+client+": its certificate does not verify")
		expect("the repair", good, "")
		stale := good.Clone()
		stale.VerifyConnection = func(tls.ConnectionState) error { return x509.UnknownAuthorityError{} }
		expect("stale roots", stale, client+" rejects "+proxy+`: TLS alert "bad certificate"`)
	})
}
