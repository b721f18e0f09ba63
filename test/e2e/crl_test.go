package e2e

import (
	"bufio"
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// Issuing distribution points, critical: onlyContainsUserCerts, and a distributionPoint http://crl.test/a.crl.
var (
	userCertsOnly     = pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, 28}, Critical: true, Value: []byte{0x30, 0x03, 0x81, 0x01, 0xff}}
	distributionPoint = pkix.Extension{Id: userCertsOnly.Id, Critical: true, Value: append([]byte{0x30, 0x1b, 0xa0, 0x19, 0xa0, 0x17, 0x86, 0x15}, "http://crl.test/a.crl"...)}
)

// TestD22CRLsInEnvoy checks the CRL behavior of Envoy 1.40 that docs/integrations/envoy.md describes. A bad CRL locks
// out all peers of its issuer, which is why agents validate CRLs before passing them on.
func TestD22CRLsInEnvoy(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	w := newCRLHierarchy(t)
	a := func(more ...any) []byte { return w.a.crl(t, append(more, w.revoked, userCertsOnly)...) }
	b := w.b.crl(t, userCertsOnly)
	for _, tc := range []struct {
		name string
		crls [][]byte
		all  bool   // check the whole chain against CRLs, not only the leaf
		want string // accepted clients: a and A (revoked) are from issuer a, b is from issuer b
	}{
		{"no CRLs", nil, false, "aAb"},
		{"without an IDP", [][]byte{w.a.crl(t, w.revoked), w.b.crl(t)}, false, "ab"},
		{"with onlyContainsUserCerts", [][]byte{a(), b}, false, "ab"},
		{"nothing revoked", [][]byte{w.a.crl(t, userCertsOnly), b}, false, "aAb"},
		{"an issuer without one", [][]byte{a()}, false, "a"},
		{"ended", [][]byte{a(validity{-time.Hour, -time.Minute}), b}, false, "b"},
		{"not begun", [][]byte{a(validity{time.Hour, 2 * time.Hour}), b}, false, "b"},
		{"damaged", [][]byte{damaged(t, a()), b}, false, "b"},
		{"with a distribution point", [][]byte{w.a.crl(t, w.revoked, distributionPoint), b}, false, "b"},
		{"one more, of a stranger", [][]byte{a(), b, w.stranger.crl(t, userCertsOnly)}, false, "ab"},
		{"one of an issuer with the name first", [][]byte{w.namesake.crl(t, userCertsOnly), a(), b}, false, "ab"},
		{"only one of an issuer with the name", [][]byte{w.namesake.crl(t, userCertsOnly), b}, false, "b"},
		{"two of one issuer, the empty one first", [][]byte{w.a.crl(t, userCertsOnly), a(), b}, false, "aAb"},
		{"two of one issuer, the empty one last", [][]byte{a(), w.a.crl(t, userCertsOnly), b}, false, "ab"},
		{"whole chain, none of the root", [][]byte{w.a.crl(t, w.revoked), w.b.crl(t)}, true, ""},
		{"whole chain", [][]byte{w.a.crl(t, w.revoked), w.b.crl(t), w.root.crl(t)}, true, "ab"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			validation := ""
			if len(tc.crls) > 0 {
				path := filepath.Join(t.TempDir(), "crl.pem")
				writeFile(t, path, string(bytes.Join(tc.crls, nil)), 0o600)
				validation = fmt.Sprintf("crl: {filename: %q}\n              only_verify_leaf_cert_crl: %v", path, !tc.all)
			}
			server := StartServerEnvoy(t, EnvoyConfig{Name: "server", Files: &w.server, Validation: validation, Upstream: StartEcho(t)})
			server.WaitReady(t)
			got := ""
			for _, name := range []string{"a", "A", "b"} {
				if _, err := w.call(t, server.Listen, name, nil); err == nil {
					got += name
				} else if !strings.Contains(err.Error(), "tls: ") && !strings.Contains(err.Error(), "broken pipe") && !strings.Contains(err.Error(), "reset by peer") {
					t.Errorf("%s failed by something else than the handshake: %v", name, err)
				}
			}
			if got != tc.want {
				t.Errorf("let in are %q, want %q", got, tc.want)
			}
		})
	}
}

// crlHierarchy has two issuers under one root, and client certificates from each.
type crlHierarchy struct {
	root, a, b, stranger, namesake *crlIssuer

	server  certFiles // from issuer a
	clients map[string]certFiles
	revoked *big.Int // serial of client A
}

type crlIssuer struct {
	*testCA
	number int64 // of the last CRL
}

// validity holds a CRL's thisUpdate and nextUpdate, relative to now.
type validity struct{ from, to time.Duration }

// crl signs the issuer's next CRL and returns it as PEM. Each part is a revoked serial, an extension or a validity.
func (c *crlIssuer) crl(t testing.TB, parts ...any) []byte {
	t.Helper()
	c.number++
	v := validity{-time.Hour, time.Hour}
	l := &x509.RevocationList{Number: big.NewInt(c.number)}
	for _, p := range parts {
		switch p := p.(type) {
		case *big.Int:
			l.RevokedCertificateEntries = append(l.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: p, RevocationTime: time.Now().Add(-2 * time.Hour)})
		case pkix.Extension:
			l.ExtraExtensions = append(l.ExtraExtensions, p)
		case validity:
			v = p
		}
	}
	l.ThisUpdate = time.Now().Add(v.from)
	l.NextUpdate = time.Now().Add(v.to)
	der, err := x509.CreateRevocationList(rand.Reader, l, c.cert, c.key)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der})
}

// damaged returns a CRL with a wrong signature.
func damaged(t testing.TB, crl []byte) []byte {
	t.Helper()
	block, _ := pem.Decode(crl)
	block.Bytes[len(block.Bytes)-5] ^= 1
	return pem.EncodeToMemory(block)
}

func newCRLHierarchy(t *testing.T) *crlHierarchy {
	t.Helper()
	root := authority(t, "root", p256(t), nil)
	issuer := func(name string, parent *testCA) *crlIssuer {
		return &crlIssuer{testCA: authority(t, name, p256(t), parent)}
	}
	w := &crlHierarchy{
		root: &crlIssuer{testCA: root}, a: issuer("issuer a", root), b: issuer("issuer b", root), namesake: issuer("issuer a", root),
		stranger: issuer("stranger", authority(t, "other root", p256(t), nil)), clients: map[string]certFiles{},
	}
	for name, by := range map[string]*crlIssuer{"server": w.a, "a": w.a, "A": w.a, "b": w.b} {
		files, err := by.issue(t.TempDir(), name, pkix.Name{}, "spiffe://cluster.local/ns/foo/sa/"+name)
		if err != nil {
			t.Fatal(err)
		}
		leaf, err := os.ReadFile(files.Cert)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, files.Cert, string(leaf)+certsPEM(by.testCA), 0o600)
		writeFile(t, files.Root, certsPEM(root), 0o600)
		w.clients[name] = files
		if name == "A" {
			w.revoked = parsePEMCert(t, leaf).SerialNumber
		}
	}
	w.server = w.clients["server"]
	return w
}

// call makes a request on a connection of its own as one of the clients, and says whether the session was resumed.
func (w *crlHierarchy) call(t testing.TB, addr, name string, sessions tls.ClientSessionCache) (resumed bool, err error) {
	t.Helper()
	cert, err := tls.LoadX509KeyPair(w.clients[name].Cert, w.clients[name].Key)
	if err != nil {
		t.Fatal(err)
	}
	// An http.Transport closes the connection when a write fails, and may then report that instead of the cause.
	deadline := time.Now().Add(10 * time.Second)
	conn, err := tls.DialWithDialer(&net.Dialer{Deadline: deadline}, "tcp", addr, &tls.Config{
		InsecureSkipVerify: true, Certificates: []tls.Certificate{cert}, ClientSessionCache: sessions, // only the server's checks are tested
	})
	if err != nil {
		return false, err
	}
	defer conn.Close()
	conn.SetDeadline(deadline)
	if _, err := fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", addr); err != nil {
		return false, err
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		return false, err
	}
	if resp.StatusCode != http.StatusOK {
		return false, fmt.Errorf("status %s", resp.Status)
	}
	return conn.ConnectionState().DidResume, nil
}

// TestD22NewCRLsEndSessions checks that Envoy does not resume sessions established before a CRL update, even with
// configured ticket keys, so that revocation does not wait for session tickets to expire.
func TestD22NewCRLsEndSessions(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	w := newCRLHierarchy(t)
	for name, key := range map[string]string{"own key": "", "configured key": strings.Repeat("k", 80)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sds := filepath.Join(t.TempDir(), "roots.yaml")
			serve := func(revoked ...any) {
				t.Helper()
				crls := append(w.a.crl(t, append(revoked, userCertsOnly)...), w.b.crl(t, userCertsOnly)...)
				writeFile(t, sds+".new", fmt.Sprintf(`resources:
- "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret
  name: ROOTCA
  validation_context: {trusted_ca: {inline_string: %q}, crl: {inline_string: %q}, only_verify_leaf_cert_crl: true}
`, certsPEM(w.root.testCA), crls), 0o600)
				if err := os.Rename(sds+".new", sds); err != nil {
					t.Fatal(err)
				}
			}
			serve()
			server := StartServerEnvoy(t, EnvoyConfig{Name: "server", Files: &w.server, RootFile: sds, Resume: true, TicketKey: key, Upstream: StartEcho(t)})
			server.WaitReady(t)
			sessions := map[string]tls.ClientSessionCache{}
			for _, name := range []string{"a", "A"} {
				sessions[name] = tls.NewLRUClientSessionCache(10)
				for _, want := range []bool{false, true} {
					if resumed, err := w.call(t, server.Listen, name, sessions[name]); err != nil || resumed != want {
						t.Errorf("%s before the revocation: resumed %v, %v; want %v", name, resumed, err, want)
					}
				}
			}
			serve(w.revoked)
			server.WaitFor(t, waitTimeout, "has the new CRL", func() error {
				if n := server.Stats(t, "ssl_context_update_by_sds")["listener.127.0.0.1_0.server_ssl_socket_factory.ssl_context_update_by_sds"]; n < 2 {
					return fmt.Errorf("%d contexts so far", n)
				}
				return nil
			})
			for range 2 {
				if resumed, err := w.call(t, server.Listen, "A", sessions["A"]); err == nil {
					t.Errorf("the revoked client was let in, resumed %v", resumed)
				}
			}
			for _, want := range []bool{false, true} {
				if resumed, err := w.call(t, server.Listen, "a", sessions["a"]); err != nil || resumed != want {
					t.Errorf("the other client: resumed %v, %v; want %v", resumed, err, want)
				}
			}
		})
	}
}

// TestD22LargeCRL checks that the largest CRL a server issues (50,000 entries) reaches Envoy over SDS, and that Envoy
// rejects only the revoked client.
func TestD22LargeCRL(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	w := newCRLHierarchy(t)
	parts := []any{userCertsOnly, w.revoked}
	for i := range 50_000 - 1 {
		parts = append(parts, new(big.Int).Add(new(big.Int).Lsh(big.NewInt(1), 157), big.NewInt(int64(i))))
	}
	var ders [][]byte
	for _, crl := range [][]byte{w.a.crl(t, parts...), w.b.crl(t, userCertsOnly)} {
		block, _ := pem.Decode(crl)
		ders = append(ders, block.Bytes)
	}
	domain, err := trust.ParseDomain(trustDomain)
	if err != nil {
		t.Fatal(err)
	}
	bundle, err := trust.NewBundle(domain, 1, []*x509.Certificate{w.root.cert})
	if err != nil {
		t.Fatal(err)
	}
	crls, err := trust.NewCRLs(bundle, ders, []*x509.Certificate{w.a.cert, w.b.cert}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	id, err := trust.ParseID("spiffe://cluster.local/ns/foo/sa/server")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(w.server.Cert, w.server.Key)
	if err != nil {
		t.Fatal(err)
	}
	own, err := trust.NewIdentity(id, []*x509.Certificate{pair.Leaf, w.a.cert}, pair.PrivateKey.(crypto.Signer), bundle, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	view := &sds.View{Identities: []*trust.Identity{own}, Bundles: []*trust.Bundle{bundle.WithCRLs(crls)}}
	server := StartServerEnvoy(t, EnvoyConfig{Name: "server", SDSSocket: serveView(t, view), Upstream: StartEcho(t)})
	server.WaitReady(t)
	for name, want := range map[string]bool{"a": true, "A": false, "b": true} {
		if _, err := w.call(t, server.Listen, name, nil); (err == nil) != want {
			t.Errorf("client %s: %v; want it to be let in: %v", name, err, want)
		}
	}
}

// serveView serves a view over SDS to any caller and returns the socket's path.
func serveView(t *testing.T, view *sds.View) string {
	t.Helper()
	never := make(chan struct{})
	agent, err := sds.NewServer(sds.Config{Attest: func(context.Context, socket.Peer) (sds.Source, error) {
		return func() (*sds.View, <-chan struct{}) { return view, never }, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(SocketDir(t), "agent.sock")
	l, err := socket.Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- agent.Run(ctx, l) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return path
}
