package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc/credentials/tls/certprovider"
	"google.golang.org/grpc/credentials/tls/certprovider/pemfile"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// A program survives the renewals of such SVIDs if it polls at least every 8 s.
const polledLifetime, pollInterval = "24s", 7 * time.Second

// TestDefaultRotationsSpareGRPCsFileWatcher sets no rotation.readers. Nothing reloads or probes the watcher.
func TestDefaultRotationsSpareGRPCsFileWatcher(t *testing.T) {
	t.Parallel()
	skipShort(t)
	dir := SocketDir(t)
	startDev(t, dir, "--svid-ttl", polledLifetime)
	admin := func(args string) string {
		return MustRun(t, append(strings.Fields(args), "-c", filepath.Join(dir, "server.yaml"))...)
	}
	writer := StartChancery(t, "watch", dir, "svid", "watch", "--socket", "agent.sock", "--write", "tls",
		"--format", "pem,bundlemap")
	admin("revoke 0123456789abcdef0123456789abcdef")
	writer.WaitFor(t, waitTimeout, "the plan waits for the files", func() error {
		return contains(admin("rotate plan --issuer --phases"), "programs that read files have had 8 s")
	})
	check(t, contains(admin("rotate plan --root --now"), "Files at risk:"))
	check(t, contains(admin("rotate plan --root --now"), "files in "+filepath.Join(dir, "tls")))

	poller := startPoller(t, filepath.Join(dir, "tls"))
	peer, err := workloadapi.NewX509Source(t.Context(),
		workloadapi.WithClientOptions(workloadapi.WithAddr("unix://"+filepath.Join(dir, "agent.sock"))))
	check(t, err)
	defer peer.Close()
	calls := 0
	call := func(svid x509svid.Source) {
		calls++
		if err := poller.call(tlsconfig.MTLSServerConfig(svid, peer, tlsconfig.AuthorizeAny())); err != nil {
			t.Fatalf("call %d is lost: %v\n%s", calls, err, admin("rotate status"))
		}
	}
	commands := []string{"rotate start --issuer", "rotate start --root", "trust migrate start --to new.example"}
	if !process.Full() {
		commands = commands[:2]
	}
	for i, command := range commands {
		admin(command)
		started := false
		for done := false; !done; {
			var status struct{ Rotation *struct{ Phase string } }
			check(t, json.Unmarshal([]byte(admin("rotate status -o json")), &status))
			done = status.Rotation == nil
			if !started && (done || status.Rotation.Phase == "reissue") { // a new workload gets the first new SVID
				started = true
				files := filepath.Join(dir, fmt.Sprint("new-", i))
				admin("svid mint /new --ttl 10s --write " + files)
				call(pkitest.Must(x509svid.Load(filepath.Join(files, "svid.pem"), filepath.Join(files, "svid_key.pem"))))
			}
			if started && !done && strings.Contains(command, "migrate") { // nobody has a JWT-SVID
				Run(t, "", "rotate", "override", "tokens", "--because", "none", "-c", filepath.Join(dir, "server.yaml"))
			}
			for range 10 {
				call(peer)
				time.Sleep(50 * time.Millisecond)
			}
		}
	}
	t.Logf("the watcher lost none of %d calls", calls)
}

// poller reads its SVID and roots with gRPC's watcher, and its CRLs as rarely.
type poller struct {
	watcher certprovider.Provider
	crls    atomic.Pointer[[]*x509.RevocationList]
}

func startPoller(t *testing.T, dir string) *poller {
	p := &poller{watcher: pkitest.Must(pemfile.NewProvider(pemfile.Options{
		CertFile: filepath.Join(dir, "svid.pem"), KeyFile: filepath.Join(dir, "svid_key.pem"),
		SPIFFEBundleMapFile: filepath.Join(dir, "bundle_map.json"), RefreshDuration: pollInterval,
	}))}
	t.Cleanup(p.watcher.Close)
	readCRLs := func() {
		var all []*x509.RevocationList
		data, _ := os.ReadFile(filepath.Join(dir, "crl.pem"))
		for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
			all = append(all, pkitest.Must(x509.ParseRevocationList(block.Bytes)))
		}
		p.crls.Store(&all)
	}
	readCRLs()
	go task.Loop{Every: pollInterval}.Run(t.Context(), task.Do(readCRLs))
	return p
}

// call makes a new connection to a server. Like OpenSSL, it rejects an issuer without a CRL.
func (p *poller) call(server *tls.Config) error {
	loaded, err := p.watcher.KeyMaterial(context.Background())
	if err != nil {
		return err
	}
	roots := x509bundle.NewSet()
	for _, b := range loaded.SPIFFEBundleMap {
		roots.Add(b.X509Bundle())
	}
	verify := func(chain [][]byte, _ [][]*x509.Certificate) error {
		_, paths, err := x509svid.ParseAndVerify(chain, roots)
		if err != nil {
			return err
		}
		ofIssuer := func(crl *x509.RevocationList) bool { return crl.CheckSignatureFrom(paths[0][1]) == nil }
		if !slices.ContainsFunc(*p.crls.Load(), ofIssuer) {
			return errors.New("the poller has no CRL of the server's issuer")
		}
		return nil
	}
	l := pkitest.Must(tls.Listen("tcp", "127.0.0.1:0", server))
	defer l.Close()
	served := make(chan error, 1)
	go func() {
		conn, err := l.Accept()
		if err == nil {
			defer conn.Close()
			err = conn.(*tls.Conn).Handshake()
		}
		served <- err
	}()
	conn, err := tls.Dial("tcp", l.Addr().String(), &tls.Config{
		Certificates: loaded.Certs, InsecureSkipVerify: true, VerifyPeerCertificate: verify,
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	return <-served
}
