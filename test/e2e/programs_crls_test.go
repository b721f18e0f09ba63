package e2e

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

const partnerClient = "spiffe://partner.test/client"

// crlSetups returns the manual's recipes and the examples that check crl.pem.
func crlSetups(t *testing.T) []setup {
	if !process.Full() {
		return []setup{nginxSetup, haproxySetup}
	}
	setups := []setup{nginxSetup, haproxySetup, postgresSetup, mariadbSetup}
	for _, e := range fileExamples(t) {
		setups = append(setups, e.server(idOfProgram("thief"), partnerClient))
	}
	return setups
}

func (s *programSite) startPrograms(setups []setup, probed bool) *crossSite {
	site := &crossSite{programSite: s}
	for _, how := range setups {
		site.programs = append(site.programs, s.startProgram(how, false, probed))
	}
	s.awaitHealthy()
	return site
}

// revokeThief revokes an SVID that each program has served. Each must refuse it, also in a resumed session, and serve
// its replacement.
func (s *crossSite) revokeThief() {
	s.t.Helper()
	stolen := make([]*clientFiles, len(s.programs))
	for i, p := range s.programs {
		stolen[i] = s.files("thief")
		stolen[i].sessions = tls.NewLRUClientSessionCache(1)
		check(s.t, p.call(stolen[i]))
	}
	s.replaceSVID("thief")
	for i, p := range s.programs {
		Eventually(s.t, waitTimeout, p.id+" refuses only the revoked SVID", func() error {
			if p.call(stolen[i]) == nil {
				return errors.New("it is served")
			}
			return p.call(s.files("thief"))
		})
	}
}

// TestProgramsCheckCRLs runs the recipes under a generated root. An honest client loses no request.
func TestProgramsCheckCRLs(t *testing.T) {
	t.Parallel()
	s := startProgramSite(t, serverYAML{IssuanceLog: "log"}).startPrograms(crlSetups(t), true)
	s.startClient("thief")
	if process.Full() { // a new issuer must not sign before this program has loaded its CRL
		slow := nginxSetup
		slow.name = "slow-nginx"
		slow.flags = func(*program) []string { return []string{"--", "sh", "-c", "sleep 3; kill -HUP $(cat pid)"} }
		s.programs = append(s.programs, s.startProgram(slow, false, false))
		s.awaitHealthy()
	}
	finish := s.startTraffic()
	rotateIssuer := func() {
		old := s.files("client").pair.Certificate[1]
		s.admin(t, "rotate", "start", "--issuer", "--now")
		for _, name := range []string{"client", "thief"} {
			Eventually(t, waitTimeout, name+" has the new issuer", func() error {
				if bytes.Equal(s.files(name).pair.Certificate[1], old) {
					return errors.New("it has the old one")
				}
				return nil
			})
		}
		s.awaitIdle()
		s.awaitRequests()
	}
	if process.Full() { // TestProgramsWithProbes always takes nginx's recipe through a root rotation
		rotateIssuer() // while nothing is revoked
		s.revokeThief()
		rotateIssuer()
		s.changeRoot("start", "--root", "--now")
	}
	s.revokeThief()
	finish()
}

// A rotation after a compromise replaces the files several times within a second, and HAProxy ignores a signal while it
// reloads.
func TestProgramsMissNoUpdateWhileTheyReload(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	s := startProgramSite(t, serverYAML{IssuanceLog: "log"}).startPrograms([]setup{haproxySetup}, true)
	s.startClient("thief")
	finish := s.startTraffic()
	s.changeRoot("start", "--root", "--reason", "compromised")
	s.revokeThief()
	finish()
}

// TestProgramsCheckCRLsUnderAnExternalRoot gives the server the root's CRL, as the manual says.
func TestProgramsCheckCRLsUnderAnExternalRoot(t *testing.T) {
	t.Parallel()
	root := authority(t, "root", p256(t), nil)
	ca := startSiblingCA(t, root, "east")
	site := &programSite{machineAgent: joinMachineAgent(t, ca.Server, "vm"), t: t}
	site.startClient("client")
	site.startClient("thief")
	site.startPrograms([]setup{nginxSetup.withoutCRLs()}, false) // the variant without the root's CRL

	file := filepath.Join(site.dir, "root.crl")
	writeFile(t, file, string(pki.EncodeCRLs([][]byte{pkitest.Must(x509.CreateRevocationList(rand.Reader,
		&x509.RevocationList{
			Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Minute), NextUpdate: time.Now().Add(time.Hour),
		}, root.cert, root.key))})), 0o600)
	ca.declare(t, "{name: root, files: ["+file+"]}")
	s := site.startPrograms(crlSetups(t), false)
	finish := s.startTraffic()
	s.revokeThief()
	finish()
}

// TestProgramsBesideACAWithoutCRLs shows that the manual's variant serves such a CA's workloads, and that it is needed.
func TestProgramsBesideACAWithoutCRLs(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, domain, id string
		trust, flags     []string
	}{
		{"SPIRE", trustDomain, idOfProgram("client"), []string{"spire", "follow"}, nil},
		{"federation", "partner.test", partnerClient, []string{"trust", "import", "partner.test"}, []string{"--federated"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			site := startProgramSite(t, serverYAML{})
			site.writerFlags = c.flags
			root := authority(t, "other root", p256(t), nil)
			file := filepath.Join(site.dir, "bundle.json")
			writeFile(t, file, string(pkitest.Must((&spiffebundle.Bundle{
				Domain: domainOf(t, c.domain), Roots: []*x509.Certificate{root.cert}, Sequence: 1, HasSequence: true,
			}).Marshal())), 0o600)
			site.admin(t, append(c.trust, file)...)
			issued := pkitest.Must(root.issue(t.TempDir(), "other", pkix.Name{CommonName: "client"}, c.id))
			other := site.files("client")
			other.combined = slices.Concat(pkitest.Must(os.ReadFile(issued.Key)), pkitest.Must(os.ReadFile(issued.Cert)))
			other.pair = pkitest.Must(tls.X509KeyPair(other.combined, other.combined))

			for _, how := range crlSetups(t) {
				variant := site.startProgram(how.withoutCRLs(), false, false)
				Eventually(t, waitTimeout, variant.id+" serves both CAs", func() error {
					return errors.Join(variant.call(other), variant.call(site.files("client")))
				})
				variant.stop()
				// Only Java's example checks CRLs without needing one of each CA.
				p := site.startProgram(how, false, false)
				if err := p.call(other); (err == nil) != (how.name == "java") {
					t.Errorf("%s with crl.pem, for the other CA's workload: %v", p.id, err)
				}
				p.stop()
			}
		})
	}
}
