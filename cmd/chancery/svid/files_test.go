package svid

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func runSVID(ctx context.Context, out io.Writer, args ...string) error {
	cmd := Command()
	cmd.SilenceUsage = true
	cmd.SetArgs(args)
	cmd.SetOut(out)
	cmd.SetErr(out)
	return cmd.ExecuteContext(ctx)
}

func TestCRLFileMustCoverEveryCA(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	offline := pkitest.New(t, "offline", nil)
	partner := pkitest.New(t, "partner", nil)
	issuer := pkitest.New(t, "issuer", root)
	now := time.Now()
	crls := func(cas ...*pkitest.CA) (ders [][]byte) {
		for _, ca := range cas {
			list := &x509.RevocationList{Number: big.NewInt(1), NextUpdate: now.Add(time.Hour)}
			ders = append(ders, pkitest.Must(x509.CreateRevocationList(rand.Reader, list, ca.Cert, ca.Key)))
		}
		return ders
	}
	id := spiffeid.RequireFromString("spiffe://example.org/web")
	other := spiffeid.RequireTrustDomainFromString("b.org")
	for name, c := range map[string]struct {
		issuers, roots [][]byte
		second         *pkitest.CA // another root of the trust domain
		federated      bool
		later          time.Duration
		want           string
	}{
		"complete":            {issuers: crls(issuer), roots: crls(root)},
		"a sibling's CRL":     {issuers: crls(issuer, root)},
		"no CRLs":             {want: "crl.pem is empty"},
		"no CRL of the root":  {issuers: crls(issuer), want: `no current CRL of "CN=root`},
		"expired":             {issuers: crls(issuer), roots: crls(root), later: 2 * time.Hour, want: "CN=root"},
		"another root":        {issuers: crls(issuer), roots: crls(root), second: offline, want: "CN=offline"},
		"with federated ones": {issuers: crls(issuer), roots: crls(root), federated: true, want: "omit --federated"},
	} {
		own := x509bundle.FromX509Authorities(id.TrustDomain(), []*x509.Certificate{root.Cert})
		if c.second != nil {
			own.AddX509Authority(c.second.Cert)
		}
		r := response{&workloadapi.X509Context{
			SVIDs:   []*x509svid.SVID{{ID: id, Certificates: []*x509.Certificate{nil, issuer.Cert}}},
			Bundles: x509bundle.NewSet(own, x509bundle.FromX509Authorities(other, []*x509.Certificate{partner.Cert})),
		}, extras{crls: c.issuers, details: &delivery.DeliveryDetails{RootCrls: c.roots}}}
		if err := r.checkCRLs(c.federated, now.Add(c.later)); (err == nil) != (c.want == "") ||
			!strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
		// No peer need be under another root of the CA yet.
		if gap := r.gapInUse(c.federated, now.Add(c.later)); (gap == "") != (c.want == "" || c.second != nil) {
			t.Errorf("%s: the gap that affects peers is %q", name, gap)
		}
	}
}

// freshTokens is a Workload API that returns a new short-lived token for each call.
type freshTokens struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	t *testing.T
}

func (s freshTokens) FetchJWTSVID(_ context.Context, q *workload.JWTSVIDRequest) (*workload.JWTSVIDResponse, error) {
	const id = "spiffe://example.org/web"
	ttl := pkitest.Must(time.ParseDuration(q.GetAudience()[0]))
	token := tokentest.Sign(s.t, "p256", "own", jose.ES256,
		map[string]any{"sub": id, "aud": q.GetAudience(), "exp": time.Now().Add(ttl).Unix(), "jti": rand.Text()})
	return &workload.JWTSVIDResponse{Svids: []*workload.JWTSVID{{SpiffeId: id, Svid: token}}}, nil
}

func (s freshTokens) FetchJWTBundles(
	_ *workload.JWTBundlesRequest, stream workload.SpiffeWorkloadAPI_FetchJWTBundlesServer,
) error {
	set := func(id string) []byte {
		key := jose.JSONWebKey{Key: pkitest.New(s.t, id, nil).Key.Public(), KeyID: id, Use: "jwt-svid"}
		return pkitest.Must(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key}}))
	}
	err := stream.Send(&workload.JWTBundlesResponse{
		Bundles: map[string][]byte{"spiffe://example.org": set("own"), "spiffe://b.org": set("partner")},
	})
	<-stream.Context().Done()
	return err
}

func TestJWTFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	dir := pkitest.Must(os.MkdirTemp("", "svid")) // short enough for a socket
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "agent.sock")
	server := grpc.NewServer(grpc.WaitForHandlers(true))
	workload.RegisterSpiffeWorkloadAPIServer(server, freshTokens{t: t})
	go server.Serve(pkitest.Must(net.Listen("unix", socket)))
	defer server.Stop()
	read := func(name string) string { data, _ := os.ReadFile(name); return string(data) }
	var out bytes.Buffer
	fetch := func(args string) error {
		return runSVID(t.Context(), &out, append([]string{"fetch", "--socket", socket}, strings.Fields(args)...)...)
	}

	for args, keys := range map[string]int{"": 1, "--federated -o json": 2} {
		if err := fetch("--jwt --audience 1h --write jwt --mode 644 " + args); err != nil {
			t.Fatal(err)
		}
		token := read("jwt/jwt_svid.token")
		set := read("jwt/jwt_bundle.json")
		if strings.Count(token, ".") != 2 || strings.Contains(token, "\n") || strings.Contains(out.String(), token) ||
			strings.Count(set, `"kid"`) != keys || !strings.Contains(set, `"own"`) {
			t.Errorf("%q: token %q, keys %s, output %q", args, token, set, &out)
		}
	}
	if mode := pkitest.Must(os.Stat("jwt/jwt_svid.token")).Mode(); mode != 0o600 {
		t.Errorf("the token has mode %v", mode)
	}

	x509Socket := serveIdentities(t, expiring(t, "/web", time.Hour))
	if err := fetch("--write tls --socket " + x509Socket); err != nil ||
		!strings.Contains(out.String(), "crl.pem is empty") {
		t.Errorf("without CRLs: %v, %q", err, &out)
	}
	token := read("jwt/jwt_svid.token")
	chain := read("tls/svid.pem")
	for args, want := range map[string]string{
		"--jwt --audience 1h --write tls":    "holds an X.509-SVID",
		"--write jwt --socket " + x509Socket: "holds a JWT-SVID",
		"--jwt --audience -1s --write jwt":   "expired at",
	} {
		if err := fetch(args); !strings.Contains(fmt.Sprint(err), want) || read("jwt/jwt_svid.token") != token ||
			read("tls/svid.pem") != chain {
			t.Errorf("%s: got %v, want %q and no change", args, err, want)
		}
	}

	ctx, stop := context.WithCancel(t.Context())
	lines := make(lineWriter, 100)
	done := make(chan error)
	go func() {
		done <- runSVID(ctx, lines, "watch", "--socket", socket, "--jwt", "--audience", "3s", "--write", "jwt")
	}()
	for seen := map[string]bool{token: true}; len(seen) < 3; seen[read("jwt/jwt_svid.token")] = true {
		select {
		case <-lines:
		case <-time.After(time.Minute):
			t.Fatal("the token is not refreshed")
		}
	}
	if stop(); <-done != nil {
		t.Error("the watcher failed")
	}
}
