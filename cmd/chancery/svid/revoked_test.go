package svid

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// scriptedAgent sends the same responses on each stream.
type scriptedAgent struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	responses []*workload.X509SVIDResponse
}

func (a scriptedAgent) FetchX509SVID(_ *workload.X509SVIDRequest, s workload.SpiffeWorkloadAPI_FetchX509SVIDServer) error {
	for _, r := range a.responses {
		if err := s.Send(r); err != nil {
			return err
		}
	}
	<-s.Context().Done()
	return nil
}

func serveResponses(t *testing.T, responses ...*workload.X509SVIDResponse) (socket string) {
	dir := pkitest.Must(os.MkdirTemp("", "svid")) // short enough for a socket
	socket = filepath.Join(dir, "agent.sock")
	server := grpc.NewServer()
	workload.RegisterSpiffeWorkloadAPIServer(server, scriptedAgent{responses: responses})
	go server.Serve(pkitest.Must(net.Listen("unix", socket)))
	t.Cleanup(func() { server.Stop(); os.RemoveAll(dir) })
	return socket
}

func TestARevokedSVIDIsNeverShownAsValid(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	issuer := pkitest.New(t, "issuer", root)
	issue := func(path string) *pkitest.CA {
		return pkitest.New(t, "leaf", issuer, func(s *pkitest.Spec) {
			s.IsCA = false
			s.KeyUsage = x509.KeyUsageDigitalSignature
			s.URIs = []*url.URL{{Scheme: "spiffe", Host: "example.org", Path: path}}
		})
	}
	crl := func(signer, revoked *pkitest.CA) []byte {
		return pkitest.Must(x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
			Number: big.NewInt(1), NextUpdate: time.Now().Add(time.Hour),
			RevokedCertificateEntries: []x509.RevocationListEntry{
				{SerialNumber: revoked.Cert.SerialNumber, RevocationTime: time.Now(), ReasonCode: 1},
			},
		}, signer.Cert, signer.Key))
	}
	with := func(crl []byte, leaves ...*pkitest.CA) *workload.X509SVIDResponse {
		r := &workload.X509SVIDResponse{Crl: [][]byte{crl}}
		for _, leaf := range leaves {
			r.Svids = append(r.Svids, &workload.X509SVID{
				SpiffeId: leaf.Cert.URIs[0].String(), X509Svid: append(bytes.Clone(leaf.Cert.Raw), issuer.Cert.Raw...),
				X509SvidKey: pkitest.Must(x509.MarshalPKCS8PrivateKey(leaf.Key)), Bundle: root.Cert.Raw,
			})
		}
		return r
	}
	web, renewed, db := issue("/web"), issue("/web"), issue("/db")
	listsWeb := crl(issuer, web)
	revoked := serveResponses(t, with(listsWeb, web, db))
	dir := filepath.Join(t.TempDir(), "tls")
	const says = "the SVID of spiffe://example.org/web was revoked at "

	var wg sync.WaitGroup // each failure takes renewalWait
	for name, c := range map[string]struct {
		socket, args string
		shows        *pkitest.CA // nil if the command must fail
		warns        bool
	}{
		"as text":             {socket: revoked},
		"as JSON":             {socket: revoked, args: "-o json"},
		"as PEM":              {socket: revoked, args: "-o pem"},
		"in files":            {socket: revoked, args: "--write " + dir},
		"a revoked issuer":    {socket: serveResponses(t, with(crl(root, issuer), web))},
		"another identity":    {socket: revoked, args: "--id /db", shows: db},
		"not the default":     {socket: serveResponses(t, with(listsWeb, db, web)), shows: db, warns: true},
		"a renewal follows":   {socket: serveResponses(t, with(listsWeb, web), with(listsWeb, renewed)), shows: renewed},
		"a namesake's serial": {socket: serveResponses(t, with(crl(pkitest.New(t, "issuer", root), web), web)), shows: web},
	} {
		wg.Go(func() {
			var out, warnings bytes.Buffer
			cmd := Command()
			cmd.SilenceUsage = true
			cmd.SetArgs(append([]string{"fetch", "--socket", c.socket}, strings.Fields(c.args)...))
			cmd.SetOut(&out)
			cmd.SetErr(&warnings)
			err := cmd.ExecuteContext(t.Context())
			ok := strings.Contains(fmt.Sprint(err), says) && out.Len() == 0
			if c.shows != nil {
				ok = err == nil && strings.Count(out.String(), "  serial ") == 1 &&
					strings.Contains(out.String(), fmt.Sprintf("serial %x\n  valid ", c.shows.Cert.SerialNumber.Bytes())) &&
					strings.Contains(warnings.String(), says) == c.warns
			}
			if !ok {
				t.Errorf("%s: printed %q and %q, error %v", name, &out, &warnings, err)
			}
		})
	}
	wg.Wait()
	if _, err := os.Stat(dir); err == nil {
		t.Error("fetch wrote a revoked SVID")
	}

	ctx, stop := context.WithCancel(t.Context())
	defer wg.Wait()
	defer stop()
	out := make(lineWriter, 1)
	warnings := make(lineWriter, 1)
	cmd := Command()
	cmd.SetArgs([]string{"watch", "--socket", revoked, "--write", dir})
	cmd.SetOut(out)
	cmd.SetErr(warnings)
	wg.Go(func() { _ = cmd.ExecuteContext(ctx) })
	if shown := <-out + <-warnings; !strings.Contains(shown, "\n  REVOKED\n") || !strings.Contains(shown, says) {
		t.Errorf("watch printed %q", shown)
	}
	if got := pkitest.Must(os.ReadFile(filepath.Join(dir, "crl.pem"))); !bytes.Equal(got, pki.EncodeCRLs([][]byte{listsWeb})) {
		t.Errorf("watch wrote these CRLs: %s", got)
	}
}
