package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const crlNginxConfig = `daemon off; user root; pid nginx.pid; events {}
http {
  access_log off;
  client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  server {
    listen %s ssl;
    ssl_certificate tls/svid.pem; ssl_certificate_key tls/svid_key.pem;
    ssl_client_certificate tls/bundle.pem; ssl_crl tls/crl.pem; ssl_verify_client on; ssl_verify_depth 2;
    error_page 495 = /refused;
    location / { return 200 $ssl_client_verify; }
  }
}`

// TestCRLFileWithNginxAndLibpq gives the files of `svid watch` to two verifiers that check the whole chain.
func TestCRLFileWithNginxAndLibpq(t *testing.T) {
	t.Parallel()
	nginx := Tool(t, "nginx")
	postgres := Tool(t, "postgresql")
	dir := SocketDir(t)
	address := process.FreeAddr(t)
	startDev(t, dir, "--svid-ttl", "1h")
	admin := func(args ...string) string {
		return MustRun(t, append(args, "-c", filepath.Join(dir, "server.yaml"))...)
	}
	watcher := StartChancery(t, "watch", dir, "svid", "watch", "--socket", "agent.sock", "--write", "tls",
		"--pid-file", "nginx.pid")
	next := func(old tls.Certificate) tls.Certificate {
		var p fileProgram
		watcher.WaitFor(t, waitTimeout, "writes another SVID", func() error {
			err := p.load(filepath.Join(dir, "tls", "..data"))
			if crls, _ := os.ReadFile(filepath.Join(dir, "tls", "crl.pem")); err == nil &&
				(len(crls) == 0 || p.loaded.Load().pair.Leaf.Equal(old.Leaf)) {
				err = errors.New("it has not")
			}
			return err
		})
		return p.loaded.Load().pair
	}
	replace := func(old tls.Certificate) tls.Certificate {
		admin("revoke", fmt.Sprintf("%x", old.Leaf.SerialNumber.Bytes()))
		return next(old)
	}
	expect := func(when string, good, revoked tls.Certificate) {
		t.Helper()
		Eventually(t, waitTimeout, when, func() error { // nginx reloads asynchronously
			return errors.Join(
				contains(nginxVerdict(address, good), "SUCCESS"),
				contains(nginxVerdict(address, revoked), "FAILED:certificate revoked"),
				contains(libpqVerdict(t, postgres, dir, good), "the handshake succeeded"),
				contains(libpqVerdict(t, postgres, dir, revoked), "certificate verify failed"))
		})
	}

	first := next(tls.Certificate{})
	writeFile(t, filepath.Join(dir, "nginx.conf"), fmt.Sprintf(crlNginxConfig, address), 0o600)
	StartProcess(t, ProcessConfig{Name: "nginx", Path: nginx, Dir: dir,
		Args: []string{"-p", dir, "-e", "stderr", "-c", filepath.Join(dir, "nginx.conf")}})
	second := replace(first)
	expect("under the first root", second, first)

	admin("rotate", "start", "--root")
	Eventually(t, waitTimeout, "the new root's issuer signs", func() error {
		return contains(admin("rotate", "status"), "now   reissue")
	})
	expect("with both roots, under the old one", second, first)
	third := replace(second)
	if string(third.Certificate[1]) == string(second.Certificate[1]) {
		t.Fatal("the SVID is still from the old issuer")
	}
	expect("under the new root", replace(third), third)
	if log := watcher.Log(); strings.Contains(log, "has no current CRL of") {
		t.Errorf("the watcher warned:\n%s", log)
	}
}

// nginxVerdict returns nginx's result for a client certificate.
func nginxVerdict(address string, client tls.Certificate) string {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &client, nil },
	}}
	body, err := httpGet(&http.Client{Transport: transport, Timeout: waitTimeout}, "https://"+address)
	return fmt.Sprint(string(body), err)
}

// libpqVerdict connects psql to a server that does only PostgreSQL's TLS handshake, and returns what each reports.
func libpqVerdict(t *testing.T, postgres, dir string, server tls.Certificate) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	served := make(chan error, 1)
	go func() {
		raw, err := l.Accept()
		if err != nil {
			served <- err
			return
		}
		defer raw.Close()
		_, _ = io.ReadFull(raw, make([]byte, 8)) // SSLRequest
		_, _ = io.WriteString(raw, "S")
		conn := tls.Server(raw, &tls.Config{Certificates: []tls.Certificate{server}, NextProtos: []string{"postgresql"}})
		backend := pgproto3.NewBackend(conn, conn)
		if _, err = backend.ReceiveStartupMessage(); err == nil {
			backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "3D000", Message: "the handshake succeeded"})
			err = backend.Flush()
		}
		served <- err
	}()
	psql := exec.CommandContext(t.Context(), postgres, "psql", "-X", fmt.Sprintf("host=127.0.0.1 port=%d user=test "+
		"gssencmode=disable sslmode=verify-ca sslrootcert=tls/bundle.pem sslcrl=tls/crl.pem",
		l.Addr().(*net.TCPAddr).Port))
	psql.Dir = dir
	out, _ := psql.CombinedOutput()
	l.Close()
	return fmt.Sprint(string(out), <-served)
}

// Under an external root proxies get CRLs only while a certificate is revoked and `siblings` is set, and none beside
// a CA that has none.
func TestFilesGetCRLsThatProxiesDoNot(t *testing.T) {
	t.Parallel()
	root := authority(t, "root", p256(t), nil)
	server := startSiblingCA(t, root, "east")
	agent := server.agent(t, "web")
	dir := filepath.Join(t.TempDir(), "tls")
	watcher := StartChancery(t, "watch", t.TempDir(), "svid", "watch", "--socket", agent.Socket, "--write", dir)
	expect := func(when string, revoked, forProxies int) {
		t.Helper()
		Eventually(t, waitTimeout, when, func() error {
			var p fileProgram
			data, err := os.ReadFile(filepath.Join(dir, "crl.pem"))
			block, _ := pem.Decode(data)
			if err = errors.Join(err, p.load(filepath.Join(dir, "..data"))); err != nil || block == nil {
				return fmt.Errorf("crl.pem has %d bytes: %v", len(data), err)
			}
			crl := pkitest.Must(x509.ParseRevocationList(block.Bytes))
			check(t, crl.CheckSignatureFrom(pkitest.Must(x509.ParseCertificate(p.loaded.Load().pair.Certificate[1]))))
			crls, err := agent.CRLs(t)
			if n := len(crl.RevokedCertificateEntries); err != nil || n != revoked || len(crls) != forProxies {
				return fmt.Errorf("%d certificates are revoked in the file, and proxies get %d CRLs: %v", n, len(crls), err)
			}
			return nil
		})
	}
	expect("nothing is revoked", 0, 0)
	server.says(t, "Revoked", "revoke", "0123456789abcdef0123456789abcdef")
	expect("the proxies' CRL is held back", 1, 0)
	server.declare(t, "")
	expect("a serial is revoked", 1, 1)
	server.declare(t, "{name: istiod, noCRL: true}")
	server.says(t, "Revoked", "revoke", "1123456789abcdef0123456789abcdef")
	expect("another CA has no CRLs", 2, 0)
	watcher.WaitLog(t, waitTimeout, `has no current CRL of "CN=root`)
}
