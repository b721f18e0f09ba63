package server

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
)

func requestFor(key crypto.Signer) []byte {
	return must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key))
}

func TestMintRefusesPower(t *testing.T) {
	t.Parallel()
	w := &twoTeams{remoteServer: startRemote(t, teamScopes+"jwt: {}\nbrokers: ["+local+"/proxy]\n")}
	w.populate()
	conn := w.socket()
	must(chanceryv1.NewAdminClient(conn).Revoke(t.Context(),
		&chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: local + "/gone"}}))
	mint := adminv1.NewMintClient(conn)
	csr := requestFor(must(ca.GenerateKey(ca.P256)))
	for id, want := range map[string]string{
		"/chancery/server": "reserved", alice: "admin API", victor: "admin API", sam: "admin API",
		"/admin/pat": "listed in admins", "/proxy": "listed in brokers", "/machine/future": "machine's agent",
		"/team/host": "machine's agent", "/gone": "is revoked", "spiffe://other.example/web": "not in trust domain",
	} {
		for _, audiences := range [][]string{nil, {"billing"}} {
			_, err := mint.MintSVID(t.Context(), &adminv1.MintSVIDRequest{SpiffeId: id, Csr: csr, Audiences: audiences})
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s for %q: got %v, want %q", id, audiences, err, want)
			}
		}
	}
	for want, q := range map[string]*adminv1.MintSVIDRequest{
		"localhost":   {SpiffeId: "/web", Csr: csr, DnsNames: []string{"localhost"}}, // a name of the server
		"and 1h":      {SpiffeId: "/web", Csr: csr, Ttl: durationpb.New(time.Hour + time.Second)},
		"invalid CSR": {SpiffeId: "/web"},
	} {
		if _, err := mint.MintSVID(t.Context(), q); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// The server that restores an identity may have a clock that is ahead of the one that signs.
func TestATokenIsNotDatedBeforeItsIdentitysRestore(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "jwt: {}\n")
	conn := s.socket()
	for ahead, raised := range map[time.Duration]bool{-time.Minute: false, 50 * time.Second: true, time.Hour: false} {
		id := must(trust.ParseID(local + "/" + ahead.String()))
		must(chanceryv1.NewAdminClient(conn).Revoke(t.Context(),
			&chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: id.String()}}))
		restored := time.Now().Add(ahead)
		must(0, s.state.authority.Revoker.Restore(t.Context(), "test", id, restored))
		minted := must(adminv1.NewMintClient(conn).MintSVID(t.Context(),
			&adminv1.MintSVIDRequest{SpiffeId: id.String(), Audiences: []string{"api"}}))
		if issued := must(world.ParseJWT(minted.GetToken())).IssuedAt.Time(); (issued.Unix() == restored.Unix()) != raised {
			t.Errorf("restored at %s, and the token is dated %s", restored, issued)
		}
	}
}

func TestMintedSVIDIsLoggedAndNoCredential(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "")
	key := must(ca.GenerateKey(ca.P256))
	minted := must(adminv1.NewMintClient(s.dial(s.valid(alice))).MintSVID(t.Context(),
		&adminv1.MintSVIDRequest{SpiffeId: "/ns/foo/sa/web", Csr: requestFor(key)}))
	if got := s.audited(func(r audit.Record) bool { return r.Event == audit.Intent && r.Requester.User == alice }); len(got) != 1 {
		t.Errorf("the intents are %+v", got)
	}
	cert := &tls.Certificate{Certificate: minted.Chain, PrivateKey: key}
	s.wantRefused(s.dial(cert), remote.ReasonUntrusted, minted.SpiffeId)

	config := trust.ClientTLS(s.state.own().ID, s.state.own().Bundle.Of, nil)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	conn := must(grpc.NewClient(s.listeners.issuance.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(config))))
	defer conn.Close()
	err := callEmpty(t.Context(), conn, "/istio.v1.auth.IstioCertificateService/CreateCertificate")
	refused := s.audited(func(r audit.Record) bool { return strings.Contains(r.Detail, ca.MintedCluster) })
	if status.Code(err) != codes.Unauthenticated || len(refused) != 1 {
		t.Errorf("a renewal returned %v, with the records %+v", err, refused)
	}
}

func TestMintIsRateLimited(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCA(w, "main", 1)
		m.create()
		m.startReplicas()
		minter := m.servers[0].adminAPI.More[&adminv1.Mint_ServiceDesc].(adminv1.MintServer)
		limited := func(name string) bool {
			ctx := access.WithCaller(t.Context(), access.Caller{Name: name, Role: roles.Admin})
			_, err := minter.MintSVID(ctx, new(adminv1.MintSVIDRequest))
			return status.Code(err) == codes.Unavailable
		}
		n := 0
		for n < 2000 && !limited(alice) {
			n++
		}
		if n < 1000 || n > 1010 || limited(sam) {
			t.Errorf("the limit applied after %d calls, or to another admin", n)
		}
	})
}
