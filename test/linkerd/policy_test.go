//go:build linux

package linkerd

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

const (
	httpAddr = podIP + ":8080"
	echoAddr = podIP + ":9000"
)

const policies = `
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: web-http}
spec: {podSelector: {matchLabels: {app: web}}, port: 8080, proxyProtocol: HTTP/1}
---
apiVersion: policy.linkerd.io/v1beta3
kind: HTTPRoute
metadata: {name: books}
spec:
  parentRefs: [{group: policy.linkerd.io, kind: Server, name: web-http}]
  rules: [{matches: [{path: {type: PathPrefix, value: /books}}]}]
---
apiVersion: policy.linkerd.io/v1alpha1
kind: AuthorizationPolicy
metadata: {name: read-books}
spec:
  targetRef: {group: policy.linkerd.io, kind: HTTPRoute, name: books}
  requiredAuthenticationRefs: [{group: policy.linkerd.io, kind: MeshTLSAuthentication, name: readers}]
---
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: web-echo}
spec: {podSelector: {matchLabels: {app: web}}, port: 9000, proxyProtocol: opaque}
---
apiVersion: policy.linkerd.io/v1alpha1
kind: AuthorizationPolicy
metadata: {name: echo}
spec:
  targetRef: {group: policy.linkerd.io, kind: Server, name: web-echo}
  requiredAuthenticationRefs: [{group: policy.linkerd.io, kind: MeshTLSAuthentication, name: readers}]
`

func readers(account string) string {
	return `
apiVersion: policy.linkerd.io/v1alpha1
kind: MeshTLSAuthentication
metadata: {name: readers}
spec: {identityRefs: [{kind: ServiceAccount, name: ` + account + `}]}`
}

func (m *mesh) installCRDs() {
	crds := filepath.Join(process.Root(m), "deploy/helm/chancery/files/linkerd-crds.yaml")
	m.kubectl("apply", "-f", crds)
	m.kubectl("wait", "--for=condition=Established", "-f", crds)
}

// enforcePolicies follows docs/move-in/linkerd.md with default settings, and sends requests through a
// real proxy.
func (m *mesh) enforcePolicies() {
	m.addReplica("never", fmt.Sprintf("issuer: {tls: %s}\npublishing: {linkerd: true}\n"+
		"policy: {clusters: [{name: Kubernetes}]}", m.linkerdIssuer()))
	m.apply(policies + "---" + readers("alice"))
	roots := m.publishedRoots(1)
	web := m.startProxy(m.inject("web", "web", roots), "LINKERD2_PROXY_INBOUND_PORTS=8080,9000")
	m.serveBehind(web)
	alice := m.client("alice", roots, web)
	bob := m.client("bob", roots, web)

	m.awaitStatus(alice, "/authors", http.StatusNotFound)
	m.awaitStatus(alice, "/books/1", http.StatusOK)
	m.awaitStatus(bob, "/books/1", http.StatusForbidden)
	m.awaitStatus(fromClient.DialContext, "/books/1", http.StatusForbidden)
	const server, route = `srv_group="policy.linkerd.io" srv_kind="server" srv_name="web-http" srv_port="8080" `,
		`route_group="policy.linkerd.io" route_kind="HTTPRoute" route_name="books" `
	m.awaitMetric(web, "inbound_http_authz_allow_total", server+route+`client_id="`+m.name(m.app, "alice")+`" `+
		`authz_group="policy.linkerd.io" authz_kind="authorizationpolicy" authz_name="read-books"`)
	m.awaitMetric(web, "inbound_http_authz_deny_total", server+route+`client_id="`+m.name(m.app, "bob")+`"`)
	m.awaitMetric(web, "inbound_http_route_not_found_total", server)

	m.apply(readers("bob"))
	m.awaitStatus(bob, "/books/1", http.StatusOK)
	m.awaitStatus(alice, "/books/1", http.StatusForbidden)

	var open net.Conn
	tunnel := m.client("bob", roots, web, transportProtocol)
	process.Eventually(m, timeout, "bob may use the opaque port", func() (err error) {
		if open, err = tunnel(m.Context(), "tcp", net.JoinHostPort(podIP, web.inboundPort())); err != nil {
			return err
		}
		open.SetDeadline(time.Now().Add(timeout))
		if _, err = open.Write(append(transportHeader(9000), 'x')); err == nil {
			_, err = open.Read(make([]byte, 1))
		}
		if err != nil {
			open.Close()
		}
		return err
	})
	defer open.Close()
	m.kubectl("delete", "meshtlsauthentication", "readers")
	if _, err := open.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		m.Errorf("the connection outlived its authentication: %v", err)
	}
	m.awaitMetric(web, "inbound_tcp_authz_terminate_total", `srv_name="web-echo"`)
	m.awaitStatus(bob, "/books/1", http.StatusForbidden)
}

func (m *mesh) kubectl(args ...string) {
	m.Helper()
	m.Kubectl(m.T, append(args, "-n", m.app)...).Must()
}

func (m *mesh) apply(objects string) {
	m.Helper()
	m.kubectl("apply", "-f", m.Write(m.T, "objects.yaml", objects))
}

// serveBehind starts the pod's application, and redirects the client's connections to its proxy as linkerd-init would.
func (m *mesh) serveBehind(p *realProxy) {
	process.NewCommand(m.T, "chroot", process.Tool(m, "node"), "iptables", "-w", "-t", "nat", "-A", "OUTPUT",
		"-p", "tcp",
		"-s", clientIP, "-d", podIP, "-j", "REDIRECT", "--to-ports", p.inboundPort()).Must()
	web := must(net.Listen("tcp", httpAddr))
	echo := must(net.Listen("tcp", echoAddr))
	m.Cleanup(func() { web.Close(); echo.Close() })
	go http.Serve(web, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	go func() {
		for c, err := echo.Accept(); err == nil; c, err = echo.Accept() {
			go func() { io.Copy(c, c); c.Close() }()
		}
	}()
}

type dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

var fromClient = &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(clientIP)}}

// client returns a dialer that uses mutual TLS towards a proxy, with a certificate from Certify.
func (m *mesh) client(account, roots string, to *realProxy, alpn ...string) dialer {
	w := m.inject(fmt.Sprint(account, len(alpn)), account, roots)
	own := must(m.certify(m.Context(), w, m.replicas[0].linkerd))
	config := &tls.Config{RootCAs: w.pool(), ServerName: to.name, Certificates: []tls.Certificate{*own}, NextProtos: alpn}
	return (&tls.Dialer{NetDialer: fromClient, Config: config}).DialContext
}

// A proxy detects no TLS on an opaque port. Meshed clients connect to its own port, and name theirs in a header.
const transportProtocol = "transport.l5d.io/v1"

func transportHeader(port uint64) []byte {
	message := binary.AppendUvarint([]byte{1 << 3}, port) // protobuf field 1
	preface := []byte(transportProtocol + "\r\n\r\n")
	return append(binary.BigEndian.AppendUint32(preface, uint32(len(message))), message...)
}

func (p *realProxy) inboundPort() string { return strings.TrimPrefix(p.inbound, "127.0.0.1:") }

func (m *mesh) awaitStatus(dial dialer, path string, want int) {
	m.Helper()
	client := &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: timeout}
	process.Eventually(m, timeout, fmt.Sprint("GET ", path, " returns ", want), func() error {
		r, err := client.Get("http://" + httpAddr + path)
		if err != nil {
			return err
		}
		if r.Body.Close(); r.StatusCode != want {
			return errors.New(r.Status)
		}
		return nil
	})
}

// awaitMetric waits for a series that has all the space-separated labels.
func (m *mesh) awaitMetric(p *realProxy, name, labels string) {
	m.Helper()
	process.Eventually(m, timeout, name+" has "+labels, func() error {
		var others string
		for line := range strings.Lines(p.metrics()) {
			if !strings.HasPrefix(line, name+"{") {
				continue
			}
			if !slices.ContainsFunc(strings.Fields(labels), func(l string) bool { return !strings.Contains(line, l) }) {
				m.Log(strings.TrimSpace(line))
				return nil
			}
			others += line
		}
		return fmt.Errorf("there are only:\n%s", others)
	})
}
