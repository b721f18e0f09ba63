package verifiers

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func run(t *testing.T, stdin, path string, args ...string) error {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil {
		t.Fatalf("%s did not finish: %s", path, out)
	} else if err != nil {
		return fmt.Errorf("%w: %.600s", err, out)
	}
	return nil
}

// installed returns the verifier that a program says it is.
func installed(t *testing.T, program, path, arg string) Verifier {
	out := pkitest.Must(exec.CommandContext(t.Context(), path, arg).Output())
	return Parse(program + "/" + string(regexp.MustCompile(`\d+\.\d+\.\d+`).Find(out)))
}

// serve answers one TLS connection on a new address. The function returns the result of its handshake.
func serve(t *testing.T, config *tls.Config) (address string, result func() error) {
	l := pkitest.Must(tls.Listen("tcp", "127.0.0.1:0", config))
	done := make(chan error, 1)
	go func() {
		conn, err := l.Accept()
		if err == nil {
			if err = conn.(*tls.Conn).HandshakeContext(t.Context()); err == nil {
				_, _ = conn.Read(make([]byte, 1024)) // a request, or the client's end
			}
			conn.Close()
		}
		done <- err
	}()
	return l.Addr().String(), func() error { l.Close(); return <-done }
}

func TestGoConfirmsItsCells(t *testing.T) {
	samples := testedSamples(t, Self())
	t.Setenv("GODEBUG", "x509negativeserial=0") // the default, which this module's go.mod changes
	for _, s := range samples {
		roots := x509.NewCertPool()
		roots.AddCert(s.root.Cert)
		config := &tls.Config{
			Certificates: s.certificate(), RootCAs: roots, ClientCAs: roots, ServerName: sampleName,
			ClientAuth: tls.RequireAndVerifyClientCert, SessionTicketsDisabled: true,
		}
		address, result := serve(t, config)
		conn, err := tls.Dial("tcp", address, config)
		if err == nil {
			_ = conn.CloseWrite()
			_, _ = io.Copy(io.Discard, conn)
			conn.Close()
		}
		confirm(t, Self(), s, errors.Join(err, result()))
	}
}

func TestGoSPIFFEConfirmsItsCells(t *testing.T) {
	required := regexp.MustCompile(`go-spiffe/v2 v(\S+)`).FindSubmatch(pkitest.Must(os.ReadFile("../../go.mod")))
	v := Parse(GoSPIFFE + "/" + string(required[1]))
	for _, s := range testedSamples(t, v) {
		_, err := x509svid.Load(s.file("chain.pem"), s.file("key.pem"))
		confirm(t, v, s, err)
	}
}

// opensslFlags make OpenSSL present a sample, and verify its peer against it.
func opensslFlags(s *sample) []string {
	return []string{
		"-verify_return_error", "-auth_level", "2", "-no-CApath", "-no-CAstore", "-CAfile", s.file("root.pem"),
		"-cert", s.file("chain.pem"), "-cert_chain", s.file("chain.pem"), "-key", s.file("key.pem"),
	}
}

// callWithOpenSSL waits until the server closes the connection. In TLS 1.3, a client's handshake ends before the
// server has judged its certificate.
func callWithOpenSSL(t *testing.T, openssl, address string, s *sample) error {
	args := append([]string{"s_client", "-brief", "-ign_eof", "-connect", address}, opensslFlags(s)...)
	return run(t, "GET / HTTP/1.0\r\n\r\n", openssl, args...)
}

func callGoWithOpenSSL(t *testing.T, openssl string, s *sample) error {
	address, result := serve(t, &tls.Config{Certificates: s.certificate(), ClientAuth: tls.RequireAnyClientCert})
	return errors.Join(callWithOpenSSL(t, openssl, address, s), result())
}

func callOpenSSLWithOpenSSL(t *testing.T, openssl string, s *sample) error {
	address := process.FreeAddr(t)
	args := append([]string{"s_server", "-www", "-Verify", "2", "-accept", address}, opensslFlags(s)...)
	server := process.Start(t, process.Config{Name: "openssl", Path: openssl, Dir: s.dir, Args: args})
	defer server.Kill()
	server.WaitFor(t, process.Timeout, "listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
		}
		return err
	})
	return callWithOpenSSL(t, openssl, address, s)
}

func TestOpenSSLConfirmsItsCells(t *testing.T) {
	check := func(t *testing.T, openssl string, v Verifier) {
		for _, s := range testedSamples(t, v) {
			err := callGoWithOpenSSL(t, openssl, s)
			if Conflict(s.feature) != "" && v.Check(s.feature).OK() {
				if err == nil || !strings.Contains(err.Error(), "client didn't provide a certificate") {
					t.Errorf("%s with %s no longer conflicts with Go, so correct Conflict: %v", v.ID(), s.feature, err)
				}
				err = callOpenSSLWithOpenSSL(t, openssl, s)
			}
			confirm(t, v, s, err)
		}
	}
	t.Run("3.5", func(t *testing.T) {
		openssl := process.Tool(t, "openssl35/bin/openssl")
		check(t, openssl, installed(t, OpenSSL, openssl, "version"))
	})
	t.Run("3.0", func(t *testing.T) {
		process.SkipShort(t)
		openssl, err := exec.LookPath("openssl")
		v := Parse("openssl/3.0")
		if err != nil || installed(t, OpenSSL, openssl, "version") != v {
			t.Skip("the system does not have OpenSSL 3.0, as Debian 12 does")
		}
		check(t, openssl, v)
	})
}

const envoyTypes = "type.googleapis.com/envoy.extensions."

// envoyConfig routes /N over a mutual TLS connection from Envoy to itself, with sample N on both sides.
func envoyConfig(front, sockets string, v Verifier, samples []*sample) string {
	filter := func(routes string) string {
		return fmt.Sprintf(`filters: [{name: http, typed_config: {
  "@type": %[1]sfilters.network.http_connection_manager.v3.HttpConnectionManager, stat_prefix: http,
  http_filters: [{name: router, typed_config: {"@type": %[1]sfilters.http.router.v3.Router}}],
  route_config: {virtual_hosts: [{name: all, domains: ["*"],
    routes: [%s {match: {prefix: /}, direct_response: {status: 200}}]}]}}}]`, envoyTypes, routes)
	}
	params := "tls_maximum_protocol_version: TLSv1_3"
	if v.Configured {
		params += ", signature_algorithms: [mldsa65, mldsa87, ecdsa_secp256r1_sha256]"
	}
	var listeners, clusters, routes string
	for i, s := range samples {
		socket := func(kind, more string) string {
			return fmt.Sprintf(`transport_socket: {name: tls, typed_config: {
  "@type": %stransport_sockets.tls.v3.%sTlsContext, %s common_tls_context: {tls_params: {%s},
  tls_certificates: [{certificate_chain: {filename: %q}, private_key: {filename: %q}}],
  validation_context: {trusted_ca: {filename: %q}}}}}`,
				envoyTypes, kind, more, params, s.file("chain.pem"), s.file("key.pem"), s.file("root.pem"))
		}
		address := fmt.Sprintf("address: {pipe: {path: %q}}", filepath.Join(sockets, fmt.Sprint(i)))
		listeners += fmt.Sprintf("{%s, filter_chains: [{%s, %s}]},\n", address,
			socket("Downstream", "require_client_certificate: true,"), filter(""))
		clusters += fmt.Sprintf(`{name: c%d, connect_timeout: 60s, %s, load_assignment: {cluster_name: c,
  endpoints: [{lb_endpoints: [{endpoint: {%s}}]}]}},`, i, socket("Upstream", ""), address)
		routes += fmt.Sprintf("{match: {path: /%d}, route: {cluster: c%[1]d, timeout: 0s}},\n", i)
	}
	host, port, _ := net.SplitHostPort(front)
	return fmt.Sprintf(`{static_resources: {clusters: [%s], listeners: [%s
  {address: {socket_address: {address: %s, port_value: %s}}, filter_chains: [{%s}]}]}}`,
		clusters, listeners, host, port, filter(routes))
}

// confirmEnvoy runs one Envoy with all samples that it is expected to accept, and one for each of the others, because
// it does not start with a key that it cannot load.
func confirmEnvoy(t *testing.T, envoy string, v Verifier, samples []*sample) {
	dir := pkitest.Must(os.MkdirTemp("", "envoy")) // short enough for socket paths
	defer os.RemoveAll(dir)
	front := process.FreeAddr(t)
	config := filepath.Join(dir, "envoy.yaml")
	args := []string{"-c", config, "--disable-hot-restart", "--concurrency", "1", "--log-level", "warning"}
	var loaded []*sample
	for _, s := range samples {
		if s.feature&(mldsaLeaf|edLeaf) != 0 {
			writeFile(t, config, envoyConfig(front, dir, v, []*sample{s}))
			if err := run(t, "", envoy, append(args, "--mode", "validate")...); err != nil {
				confirm(t, v, s, err)
				continue
			}
		}
		loaded = append(loaded, s)
	}
	writeFile(t, config, envoyConfig(front, dir, v, loaded))
	p := process.Start(t, process.Config{Name: "envoy", Path: envoy, Dir: dir, Args: args})
	defer p.Kill()
	p.WaitHTTP(t, process.Timeout, "http://"+front+"/ready")
	for i, s := range loaded {
		resp := pkitest.Must(http.Get(fmt.Sprintf("http://%s/%d", front, i)))
		body := pkitest.Must(io.ReadAll(resp.Body))
		resp.Body.Close()
		var err error
		if resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %s", resp.Status, body)
		}
		confirm(t, v, s, err)
	}
}

func TestEnvoyConfirmsItsCells(t *testing.T) {
	process.EachEnvoy(t, func(t *testing.T, tool string) {
		envoy := process.Tool(t, tool)
		v := installed(t, Envoy, envoy, "--version")
		confirmEnvoy(t, envoy, v, testedSamples(t, v))
		v.Configured = true
		confirmEnvoy(t, envoy, v, []*sample{newSample(t, Keys(Leaf, "mldsa65")), newSample(t, Keys(Leaf, "mldsa87"))})
	})
}

// Run and ConfirmRoots are for the test of SPIRE, which needs packages that import this one.
var Run = run

func ConfirmRoots(t *testing.T, v Verifier, load func(root *x509.Certificate) error) {
	for _, s := range testedSamples(t, v) {
		confirm(t, v, s, load(s.root.Cert))
	}
}
