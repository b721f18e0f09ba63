package e2e

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestProgramsWithSPIFFEsLibraries has java-spiffe and go-spiffe call each other, under three replicas with default
// settings. java-spiffe validates a chain exactly as it is sent.
func TestProgramsWithSPIFFEsLibraries(t *testing.T) {
	t.Parallel()
	Tool(t, "java-spiffe")
	s := &crossSite{programSite: startReplicatedSite(t, nil)}
	java := s.startProgram(javaSPIFFESetup(), false, false)
	s.programs = append(s.programs, java)
	s.awaitHealthy()
	warning := "a grpc-java client (probably java-spiffe)"

	finish := s.startTraffic()
	first := rootsOf(t, s.server)[0]
	second := s.changeRoot("start", "--root", "--now")
	s.changeRoot("start", "--root", "--now")
	if !s.changeRoot("rollback").Equal(second) {
		t.Error("the rollback did not return to the second root")
	}
	finish()
	if t.Failed() {
		return
	}
	s.awaitFinding("cross.rejected", false)
	check(t, contains(s.admin(t, "rotate", "plan", "--root"), warning))

	// The control: the cross-certificate breaks Java in both roles, the product says so, and its remedy works.
	check(t, contains(s.admin(t, "rotate", "cross-certificate", "resume"), warning))
	s.awaitCrossCertificate(first)
	Eventually(t, waitTimeout, "Java rejects the chain", func() error {
		failure := fmt.Sprint(java.call(nil))
		return errors.Join(contains(failure, "as a server"), contains(failure, "Cert chain cannot be verified"))
	})
	s.awaitFinding("cross.rejected", true)
	diagnosis, _, _ := Run(t, "", "doctor", "-c", s.server.Config) // a finding changes the exit code
	check(t, contains(strings.Join(strings.Fields(diagnosis), " "), "This CA serves a cross-certificate"))
	s.admin(t, "rotate", "cross-certificate", "stop")
	check(t, java.awaitAnswer())
	s.awaitFinding("cross.rejected", false)
}

// TestProgramsThatDeclareJavaSPIFFEHoldACrossSignedRotation follows the remedy that the gate prints.
func TestProgramsThatDeclareJavaSPIFFEHoldACrossSignedRotation(t *testing.T) {
	t.Parallel()
	s := &crossSite{programSite: startProgramSite(t, serverYAML{Rotation: withCrossSigning})}
	s.enroll("java")
	writer := s.watch("java", "--verifier", "java-spiffe/0.8")
	s.awaitHealthy()
	diagnosis, _, _ := Run(t, "", "doctor", "-o", "json", "-c", s.server.Config)
	check(t, contains(diagnosis, "Remove that key"))

	check(t, contains(s.admin(t, "rotate", "start", "--root", "--now"), "makes java-spiffe fail"))
	s.awaitOutput(t, "rotate status", "java-spiffe rejects", "run `chancery rotate cross-certificate stop`")
	writer.Kill() // so that it cannot declare itself again
	s.Kill()
	s.start(t)
	s.awaitPage(t, "/registrations", "/java, ")
	s.awaitOutput(t, "rotate status", "java-spiffe rejects")
	s.watch("java", "--verifier", "java-spiffe/0.8")
	check(t, contains(s.admin(t, "rotate", "cross-certificate", "stop"), "under either root"))
	s.awaitEnd("done")
	s.awaitCrossCertificate(nil)
}

// javaSPIFFESetup is a Java program. Each request is a full handshake with go-spiffe in either direction.
func javaSPIFFESetup() setup {
	var client *tls.Config
	var goPort uint16
	return setup{
		name: "java-spiffe", flags: inCombinedFormat,
		start: func(p *program) {
			source := p.site.x509Source("client")
			onlyJava := tlsconfig.AuthorizeID(spiffeid.RequireFromString(p.spiffeID()))
			client = tlsconfig.MTLSClientConfig(source, source, onlyJava)
			goPort = serveGreeting(p.t, tlsconfig.MTLSServerConfig(source, source, onlyJava))
			p.launch(Tool(p.t, "java-spiffe"), filepath.Join(repoRoot(p.t), "test/e2e/testdata/programs/SpiffePeer.java"),
				p.site.socket, p.spiffeID(), idOfProgram("client"), p.port, p.otherPort)
		},
		request: func(ctx context.Context, p *program, _ *clientFiles) error {
			var failures []error
			conn, err := (&tls.Dialer{Config: client}).DialContext(ctx, "tcp", p.address())
			if err == nil {
				err = expectGreeting(ctx, conn, "hello from Java")
			}
			if err != nil {
				failures = append(failures, fmt.Errorf("with Java as a server: %w", err))
			}
			conn, err = new(net.Dialer).DialContext(ctx, "tcp", "127.0.0.1:"+p.otherPort)
			if err == nil {
				err = errors.Join(binary.Write(conn, binary.BigEndian, goPort), expectGreeting(ctx, conn, "hello from Go"))
			}
			if err != nil {
				failures = append(failures, fmt.Errorf("with Java as a client: %w", err))
			}
			return errors.Join(failures...)
		},
	}
}

// x509Source is go-spiffe's source for one of the machine's identities.
func (s *programSite) x509Source(name string) *workloadapi.X509Source {
	isWanted := func(svid *x509svid.SVID) bool { return svid.ID.String() == idOfProgram(name) }
	pick := func(all []*x509svid.SVID) *x509svid.SVID { return all[slices.IndexFunc(all, isWanted)] }
	source := pkitest.Must(workloadapi.NewX509Source(s.t.Context(), workloadapi.WithDefaultX509SVIDPicker(pick),
		workloadapi.WithClientOptions(workloadapi.WithAddr("unix://"+s.socket))))
	s.t.Cleanup(func() { source.Close() })
	return source
}

func serveGreeting(t *testing.T, config *tls.Config) (port uint16) {
	config.SessionTicketsDisabled = true
	listener := pkitest.Must(tls.Listen("tcp", "127.0.0.1:0", config))
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			io.WriteString(conn, "hello from Go") // the client reports a failure
			conn.Close()
		}
	}()
	return listener.Addr().(*net.TCPAddr).AddrPort().Port()
}

func expectGreeting(ctx context.Context, conn net.Conn, want string) error {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	got, err := io.ReadAll(conn)
	return errors.Join(err, contains(string(got), want))
}
