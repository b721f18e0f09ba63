package lifecycle

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc/credentials/tls/certprovider"
	"google.golang.org/grpc/credentials/tls/certprovider/pemfile"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// The polling client reads its files with grpc-go's watcher. Nothing reloads or probes it.
const (
	pollingFiles = "/run/chancery-files/grpc"
	pollingLog   = "/var/log/grpc-client"

	// TestLifecycle scales the interval and rotation.readers down.
	shortPolls, shortReaders = 2 * time.Second, "rotation: {readers: 3s}"
)

var waitsInReissue = regexp.MustCompile(`files have until \S+ to load their new SVIDs`)

func TestPollingClient(t *testing.T) {
	if !process.Full() {
		t.Skip("only the full suite polls every 18 s")
	}
	s := newSite(t)
	s.deb = "/dist/current.deb"
	s.live([]step{
		{name: "install the release", do: s.install},
		{name: "leave the time for readers unset", do: func() {
			s.onServers("sed -i '/^rotation:/d' " + serverConfig + "; systemctl restart chancery-server")
		}},
		{name: "schedule backups", do: s.protectKeys},
		{name: "move to PostgreSQL and three servers", do: s.addReplicas},
		{name: "deploy the programs", do: s.deployPrograms},
		{name: "start a client that polls its files", do: func() { s.startPollingClient(18 * time.Second) }},
		{name: "rotate the root", do: s.rotateRoot},
		{name: "rotate the root across restarts", do: s.rotateAcrossRestarts},
		{name: "prepare the programs for a migration", do: s.prepareMigration},
		{name: "migrate the trust domain", do: func() {
			s.changeRoot("chancery trust migrate start --to "+newDomain, "chancery trust migrate status -w")
			s.domain = newDomain
			s.cleanUpMigration()
		}},
		{name: "stop that client", do: s.stopPollingClient},
	})
}

// rotateAcrossRestarts restarts every server and agent while the old root waits for the client.
func (s *site) rotateAcrossRestarts() {
	s.expectNewRoot(func() {
		s.enter(s.server(), "chancery rotate start --root")
		process.Eventually(s, 4*process.Timeout, "the wait for the client has begun", func() error {
			screen := s.server().Run("chancery rotate status -o json")
			if !waitsInReissue.MatchString(screen) {
				return errors.New(screen)
			}
			return nil
		})
		s.enter(s.server(), "chancery rotate status")
		s.restartAgents()
		s.onServers("systemctl restart chancery-server")
		s.enter(s.server(), "chancery rotate status; chancery rotate status -w")
	})
}

func (s *site) startPollingClient(interval time.Duration) {
	peer := s.program("go")
	h := s.machines[1]
	h.Run("useradd grpc; mkdir -p /etc/chancery/files")
	s.server().Run("chancery registration create --id /job --selector user:grpc --machine " + h.Name)
	h.Write("/etc/chancery/files/grpc.env", "ID=/job\nOPTIONS=--format pem,bundlemap\n")
	h.Run("systemctl start chancery-files@grpc")
	h.Run(fmt.Sprintf("systemd-run --unit grpc-client --uid grpc -p StandardOutput=append:%s /dist/go-polling %s %s:%d",
		pollingLog, interval, peer.host.Address, peer.port))
	h.Await("cat "+pollingLog, "answered")
}

// stopPollingClient checks that the client still works, and has lost no request.
func (s *site) stopPollingClient() {
	h := s.machines[1]
	h.Await(fmt.Sprintf("tail -n +%d %s", strings.Count(h.Read(pollingLog), "\n")+2, pollingLog), "answered")
	h.Run("systemctl is-active grpc-client; systemctl stop grpc-client")
	calls := h.Read(pollingLog)
	lost := strings.Count(calls, "lost")
	s.Logf("the polling client lost %d of %d requests", lost, strings.Count(calls, "\n"))
	if lost > 0 {
		s.Errorf("the polling client lost %d requests, the first %s", lost, s.find(calls, `lost (.*)`))
	}
}

// runPollingClient calls an address on new connections, and prints the outcome of each call.
func runPollingClient(interval, address string) {
	watcher := pkitest.Must(pemfile.NewProvider(pemfile.Options{
		CertFile: pollingFiles + "/svid.pem", KeyFile: pollingFiles + "/svid_key.pem",
		SPIFFEBundleMapFile: pollingFiles + "/bundle_map.json",
		RefreshDuration:     pkitest.Must(time.ParseDuration(interval)),
	}))
	for range time.Tick(100 * time.Millisecond) {
		if err := callWith(pkitest.Must(watcher.KeyMaterial(context.Background())), address); err != nil {
			fmt.Println("lost at", time.Now().Format(time.StampMilli), err)
		} else {
			fmt.Println("answered")
		}
	}
}

func callWith(loaded *certprovider.KeyMaterial, address string) error {
	roots := x509bundle.NewSet()
	for _, b := range loaded.SPIFFEBundleMap {
		roots.Add(b.X509Bundle())
	}
	peer, err := tls.Dial("tcp", address, &tls.Config{
		Certificates: loaded.Certs, InsecureSkipVerify: true,
		VerifyPeerCertificate: func(chain [][]byte, _ [][]*x509.Certificate) error {
			_, _, err := x509svid.ParseAndVerify(chain, roots)
			return err
		},
	})
	if err != nil {
		return err
	}
	defer peer.Close()
	return request(peer)
}
