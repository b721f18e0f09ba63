package ads_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"testing"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestMeshTLSSettingsReachBothSides(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		suites := []uint16{
			tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
		}
		peer := func(suite uint16) *tls.Config {
			return &tls.Config{
				MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite}, InsecureSkipVerify: true,
				Certificates: []tls.Certificate{*w.web.identity.TLSCertificate()},
			}
		}
		// A Go server with one suite of TLS 1.2 stands behind each port of a second Service.
		var ports []mesh.Port
		for i, suite := range suites {
			number := uint16(7000 + i)
			w.client.serve(fmt.Sprint("127.0.0.1:", number), peer(suite), func(out http.ResponseWriter, _ *http.Request) {
				out.Header().Set("Connection", "close")
			})
			ports = append(ports, port(number, mesh.TCP, mesh.Endpoint{Address: "127.0.0.1", Port: number, MTLS: true}))
		}
		old := service("old", 2, ports...)
		old.Identities = []string{id("web")}
		put(w.table, webService(true), old)
		w.web.enforce(policy.PeerModes{Mode: policy.Strict})
		w.startCaptured()
		for _, c := range []struct {
			mesh.Settings
			want string
		}{
			{mesh.Settings{}, "[true true false false]"},
			{mesh.Settings{CipherSuites: []string{"ECDHE-ECDSA-CHACHA20-POLY1305"}}, "[false false true true]"},
			{mesh.Settings{OnlyTLS13: true}, "[false false false false]"},
		} {
			w.table.Apply(map[string]*mesh.Resource{mesh.SettingsKey: {Settings: &c.Settings}}, nil)
			w.client.expect(fmt.Sprint(c.Settings), c.want, func() string {
				var works []bool
				for i, suite := range suites {
					conn := pkitest.Must(w.client.dial(uncaptured, webIP+":8080"))
					works = append(works, tls.Client(conn, peer(suite)).Handshake() == nil,
						w.client.get(captured, fmt.Sprint("http://10.96.0.2:", 7000+i)) == "")
					conn.Close()
				}
				return fmt.Sprint(works)
			})
			w.client.expectGet(captured, "http://10.96.0.1/", "mtls client")
		}
	})
}

// serve runs an HTTP server in the pod. config may be nil.
func (p *pod) serve(address string, config *tls.Config, h http.HandlerFunc) {
	var l net.Listener
	must(p.t, p.inside(func() (err error) {
		l, err = net.Listen("tcp", address)
		return err
	}))
	if config != nil {
		l = tls.NewListener(l, config)
	}
	server := &http.Server{Handler: h, ErrorLog: log.New(io.Discard, "", 0)}
	p.t.Cleanup(func() { server.Close() })
	go server.Serve(l)
}
