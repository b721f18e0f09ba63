package e2e

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	grpchealth "google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func inCombinedFormat(*program) []string { return []string{"--format", "combined"} }

// listenerConfig is that of a server that has these files, and requires a client certificate.
func (f *clientFiles) listenerConfig() *tls.Config {
	return &tls.Config{
		Certificates: []tls.Certificate{f.pair}, ClientCAs: f.config().RootCAs,
		ClientAuth: tls.RequireAndVerifyClientCert, SessionTicketsDisabled: true,
	}
}

// servePeer starts an HTTPS server with these files, for a program that is a client.
func (f *clientFiles) servePeer() (port string, stop func()) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.TLS = f.listenerConfig()
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // the client reports a failed handshake
	server.StartTLS()
	_, port, _ = net.SplitHostPort(server.Listener.Addr().String())
	return port, server.Close
}

// grpcHealthSetup is a grpc-go server in the test's process. It reads its SVID for each handshake.
var grpcHealthSetup = setup{
	name: "grpc-go", mistake: "it reads its roots once", flags: inCombinedFormat,
	start: func(p *program) {
		first := p.site.files(p.id)
		config := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			if !p.mistaken {
				return p.site.files(p.id).listenerConfig(), nil
			}
			svid, err := os.ReadFile(p.file("tls/svid_combined.pem"))
			if err != nil {
				return nil, err
			}
			pair, err := tls.X509KeyPair(svid, svid)
			return (&clientFiles{pair: pair, roots: first.roots}).listenerConfig(), err
		}}
		server := grpc.NewServer(grpc.Creds(credentials.NewTLS(config)))
		grpc_health_v1.RegisterHealthServer(server, grpchealth.NewServer())
		go server.Serve(pkitest.Must(net.Listen("tcp", p.address())))
		p.t.Cleanup(server.Stop)
	},
	request: func(ctx context.Context, p *program, files *clientFiles) error {
		conn, err := grpc.NewClient(p.address(), grpc.WithTransportCredentials(credentials.NewTLS(files.config())))
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = grpc_health_v1.NewHealthClient(conn).Check(ctx, new(grpc_health_v1.HealthCheckRequest))
		return err
	},
}

var natsPingSetup = setup{
	name: "nats", mistake: copiedCA,
	flags: func(p *program) []string { return append(inCombinedFormat(p), byPIDFile...) },
	start: func(p *program) {
		writeFile(p.t, p.file("nats.conf"), fmt.Sprintf(`listen: %q
pid_file: pid
tls {cert_file: %[2]q, key_file: %[2]q, ca_file: %[3]q, verify: true, timeout: 10}
`, p.address(), p.file("tls/svid_combined.pem"), p.copiedRoots()), 0o600)
		p.launch(Tool(p.t, "nats-server"), "-c", "nats.conf")
	},
	request: func(ctx context.Context, p *program, files *clientFiles) error {
		plain, err := new(net.Dialer).DialContext(ctx, "tcp", p.address())
		if err != nil {
			return err
		}
		defer plain.Close()
		defer context.AfterFunc(ctx, func() { plain.Close() })()
		if _, err := bufio.NewReader(plain).ReadString('\n'); err != nil { // the greeting
			return err
		}
		conn := tls.Client(plain, files.config())
		if _, err := io.WriteString(conn, "CONNECT {\"verbose\":false}\r\nPING\r\n"); err != nil {
			return err
		}
		answer, err := bufio.NewReader(conn).ReadString('\n')
		if err != nil {
			return err
		}
		return contains(answer, "PONG")
	},
}

var nodeCallerSetup = setup{
	name: "nodejs-client", mistake: "it reads its roots once", flags: inCombinedFormat,
	start: func(p *program) { p.launch(Tool(p.t, "nodejs"), p.sourceArgs("client.js")...) },
	request: func(_ context.Context, p *program, files *clientFiles) error {
		port, stop := files.servePeer()
		defer stop()
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: loadTimeout}
		_, err := httpGet(client, "http://"+p.address()+"/"+port)
		return err
	},
}

// gnutlsWithRootCRLs is a client that starts for each request.
var gnutlsWithRootCRLs = setup{
	name: "gnutls", flags: inCombinedFormat,
	start: func(p *program) { p.command.Path = Tool(p.t, "gnutls") },
	request: func(ctx context.Context, p *program, files *clientFiles) error {
		if err := copyForGnuTLS(p); err != nil {
			return err
		}
		port, stop := files.servePeer()
		defer stop()
		return requestWithGnuTLS(ctx, p, "crl.pem", port)
	},
}

func requestWithGnuTLS(ctx context.Context, p *program, crlFile, port string) error {
	cmd := exec.CommandContext(ctx, p.command.Path, "gnutls-cli", "--x509certfile=svid.pem",
		"--x509keyfile=svid.pem", "--x509cafile=bundle.pem", "--x509crlfile="+crlFile,
		"--verify-hostname=program.example.org", "--port="+port, "127.0.0.1")
	cmd.Dir = p.dir
	cmd.Stdin = strings.NewReader("GET / HTTP/1.0\r\n\r\n")
	out, err := cmd.CombinedOutput()
	return errors.Join(err, contains(string(out), "HTTP/1.0 200 OK"))
}

// copyForGnuTLS copies the current files without the issuers' CRLs: GnuTLS loads only those of the CAs that it trusts.
func copyForGnuTLS(p *program) error {
	own := p.site.files(p.id)
	rest, err := os.ReadFile(p.file("tls/crl.pem"))
	var crls []byte
	for block, rest := pem.Decode(rest); block != nil; block, rest = pem.Decode(rest) {
		for _, root := range pkitest.Must(parseCerts(own.roots)) {
			if pkitest.Must(x509.ParseRevocationList(block.Bytes)).CheckSignatureFrom(root) == nil {
				crls = append(crls, pem.EncodeToMemory(block)...)
			}
		}
	}
	if len(crls) == 0 {
		return errors.Join(err, errors.New("crl.pem has no CRL of a root"))
	}
	return errors.Join(os.WriteFile(p.file("svid.pem"), own.combined, 0o600),
		os.WriteFile(p.file("bundle.pem"), own.roots, 0o600), os.WriteFile(p.file("crl.pem"), crls, 0o600))
}

// nginxWithCRLs demands a CRL for every certificate on a client's path.
var nginxWithCRLs = setup{
	name:  "nginx",
	flags: func(*program) []string { return byPIDFile },
	start: func(p *program) {
		config := strings.Replace(crlNginxConfig, "nginx.pid", "pid", 1)
		writeFile(p.t, p.file("nginx.conf"), fmt.Sprintf(config, p.address()), 0o600)
		p.launch(Tool(p.t, "nginx"), "-p", p.dir, "-e", "stderr", "-c", p.file("nginx.conf"))
	},
	request: func(_ context.Context, p *program, files *clientFiles) error {
		verdict, err := files.get(p.address())
		if err != nil {
			return err
		}
		return contains(string(verdict), "SUCCESS")
	},
}

// envoyWithCRLs gets its SVID, roots and CRLs over SDS.
var envoyWithCRLs = setup{
	name: "envoy", flags: inCombinedFormat, request: requestHTTP,
	start: func(p *program) {
		envoy := StartServerEnvoy(p.t, EnvoyConfig{
			Name: p.id, SDSSocket: p.site.socket, CertName: p.spiffeID(), PeerURI: idOfProgram("client"),
			Upstream: StartEcho(p.t),
		})
		envoy.WaitReady(p.t)
		_, port, _ := net.SplitHostPort(envoy.Listen)
		p.port = port
	},
}
