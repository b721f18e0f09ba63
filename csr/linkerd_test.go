package csr_test

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/linkerd/linkerd2-proxy-api/go/identity"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
)

const webName = "web.foo.serviceaccount.identity.linkerd.cluster.local"

func linkerdName(namespace, account string) string {
	return account + "." + namespace + ".serviceaccount.identity.linkerd.cluster.local"
}

// peerService is a further service that reports who calls it.
type peerService struct {
	healthpb.UnimplementedHealthServer
	server *csr.LinkerdServer
	last   atomic.Pointer[csr.LinkerdPeer]
}

func (s *peerService) Check(
	ctx context.Context, _ *healthpb.HealthCheckRequest,
) (*healthpb.HealthCheckResponse, error) {
	p, err := s.server.Peer(ctx)
	if err == nil { // a call on a closed connection may finish late
		s.last.Store(&p)
	}
	return &healthpb.HealthCheckResponse{}, err
}

// dialLinkerd starts the listener for Linkerd proxies and connects as they do, without ALPN. Each handshake presents
// the identity in show, if there is one.
func (w *endpoint) dialLinkerd(show *atomic.Pointer[trust.Identity]) (*grpc.ClientConn, *peerService) {
	profile := must(must(ca.NewProfile("workload", ca.ProfileConfig{})).ForLinkerd(webName))
	server := must(csr.NewLinkerdServer(w.service, func() *trust.Identity { return w.own },
		csr.LinkerdConfig{Cluster: "Kubernetes", Profile: profile, Name: linkerdName}))
	peers := &peerService{server: server}
	healthpb.RegisterHealthServer(server, peers)
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	go server.Run(w.t.Context(), l)
	if show == nil {
		show = new(atomic.Pointer[trust.Identity])
	}
	config := trust.ClientTLS(trust.SystemID(td, "server"), trust.Only(w.own.Bundle), show.Load)
	conn := must(grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			return (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", addr)
		})))
	w.t.Cleanup(func() { conn.Close() })
	return conn, peers
}

// certifyRequest returns what a proxy with the given token and name sends.
func certifyRequest(
	c claims, name string, key crypto.Signer, changes ...func(*x509.CertificateRequest),
) *identity.CertifyRequest {
	if c.audience == "" {
		c.audience = csr.LinkerdAudience
	}
	r := &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}}
	for _, change := range changes {
		change(r)
	}
	return &identity.CertifyRequest{
		Identity: name, Token: []byte(token(c)),
		CertificateSigningRequest: must(x509.CreateCertificateRequest(rand.Reader, r, key)),
	}
}

func TestCertify(t *testing.T) {
	w := newEndpoint(t)
	key := newKey()
	conn, _ := w.dialLinkerd(nil)
	request := certifyRequest(claims{uid: "uid-web"}, webName, key,
		func(r *x509.CertificateRequest) { r.Subject.Organization = []string{"system:masters"} })
	got, err := identity.NewIdentityClient(conn).Certify(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	intermediates := slices.Concat(got.IntermediateCertificates...)
	chain := must(x509.ParseCertificates(slices.Concat(got.LeafCertificate, intermediates)))
	id, _, err := trust.Verify(chain, trust.Only(w.own.Bundle), time.Now())
	leaf := chain[0]
	if err != nil || id.String() != webURI || len(chain) != 2 || !trust.SameKey(leaf.PublicKey, key.Public()) {
		t.Errorf("chain of %d for %s: %v", len(chain), id, err)
	}
	if raw := string(leaf.Raw); !slices.Equal(leaf.DNSNames, []string{webName}) ||
		strings.Index(raw, webName) > strings.Index(raw, webURI) {
		t.Errorf("the first SAN is not %s: %v", webName, leaf.DNSNames)
	}
	if leaf.Subject.String() != "" || !got.ValidUntil.AsTime().Equal(leaf.NotAfter) {
		t.Errorf("subject %q, valid until %s", leaf.Subject, got.ValidUntil.AsTime())
	}
	if n := w.metric("chancery_csr_request_seconds", "linkerd", "ok"); n != 1 {
		t.Errorf("%v requests counted", n)
	}
	if !slices.ContainsFunc(w.records(audit.Intent), func(r audit.Record) bool {
		return r.SPIFFEID == webURI && r.Profile == "workload" && r.Requester.PodUID == "uid-web"
	}) {
		t.Error("no intent in the audit log")
	}
}

func TestCertifyRefusals(t *testing.T) {
	var revoked revoking
	w := newEndpoint(t, revoked.in)
	key := newKey()
	revoked.set.Store(revocation.NewSet([]string{dbURI}, nil, true))
	conn, _ := w.dialLinkerd(nil)
	client := identity.NewIdentityClient(conn)
	as := func(c claims, name string) *identity.CertifyRequest { return certifyRequest(c, name, key) }
	edit := func(f func(*identity.CertifyRequest)) *identity.CertifyRequest {
		r := as(claims{}, webName)
		f(r)
		return r
	}
	names := func(f func(*x509.CertificateRequest)) *identity.CertifyRequest {
		return certifyRequest(claims{}, webName, key, f)
	}
	const invalid, precondition = codes.InvalidArgument, codes.FailedPrecondition
	long := strings.Repeat("a", 64)
	for _, c := range []struct {
		name            string
		request         *identity.CertifyRequest
		code            codes.Code
		reason, message string
	}{
		{"no identity", edit(func(r *identity.CertifyRequest) { r.Identity = "" }),
			invalid, csr.ReasonIdentity, "missing identity"},
		{"no token", edit(func(r *identity.CertifyRequest) { r.Token = nil }),
			invalid, csr.ReasonNoCredential, "missing token"},
		{"no CSR", edit(func(r *identity.CertifyRequest) { r.CertificateSigningRequest = nil }),
			invalid, csr.ReasonCSR, "missing certificate signing request"},
		{"truncated CSR", edit(func(r *identity.CertifyRequest) { r.CertificateSigningRequest = []byte{0x30, 9} }),
			invalid, csr.ReasonCSR, "cannot parse"},
		{"no proof of possession", edit(func(r *identity.CertifyRequest) {
			r.CertificateSigningRequest[len(r.CertificateSigningRequest)-1] ^= 1
		}), invalid, csr.ReasonCSR, "possession"},
		{"Ed25519 key", certifyRequest(claims{}, webName, ed25519.NewKeyFromSeed(make([]byte, 32))),
			invalid, csr.ReasonCSR, "p256"},
		{"no SAN", names(func(r *x509.CertificateRequest) { r.DNSNames = nil }),
			precondition, csr.ReasonCSRNames, "exactly one"},
		{"second name", names(func(r *x509.CertificateRequest) { r.DNSNames = append(r.DNSNames, "a.example") }),
			precondition, csr.ReasonCSRNames, "exactly one"},
		{"URI", names(func(r *x509.CertificateRequest) { r.URIs = []*url.URL{must(url.Parse(webURI))} }),
			precondition, csr.ReasonCSRNames, "exactly one"},
		{"other common name", names(func(r *x509.CertificateRequest) { r.Subject.CommonName = "db" }),
			precondition, csr.ReasonCSRNames, "common name"},
		{"malformed token", edit(func(r *identity.CertifyRequest) { r.Token = []byte("abc") }),
			invalid, csr.ReasonTokenMalformed, ""},
		{"forged token", as(claims{key: "wrong"}, webName),
			precondition, csr.ReasonTokenSignature, "not be authenticated"},
		{"expired token", as(claims{expires: -time.Minute}, webName), precondition, csr.ReasonTokenExpired, ""},
		{"token for another API", as(claims{audience: "istio-ca"}, webName), precondition, csr.ReasonTokenAudience, ""},
		{"default token", as(claims{audience: tokenIssuer}, webName), precondition, csr.ReasonTokenAudience, ""},
		{"another identity", as(claims{}, linkerdName("foo", "api")),
			precondition, csr.ReasonIdentity, "found=" + webName},
		{"another mesh", as(claims{}, webName+".example"), precondition, csr.ReasonIdentity, "did not match"},
		{"account with a dot", as(claims{namespace: "bar", account: "web.foo"}, linkerdName("bar", "web.foo")),
			invalid, csr.ReasonIdentity, "without dots"},
		{"long account", as(claims{account: long}, linkerdName("foo", long)), invalid, csr.ReasonIdentity, "at most 63"},
		{"revoked", as(claims{account: "db"}, linkerdName("foo", "db")), codes.PermissionDenied, csr.ReasonRevoked, ""},
		{"oversized", edit(func(r *identity.CertifyRequest) { r.Token = make([]byte, 50<<10) }),
			codes.ResourceExhausted, "", "larger than max"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := client.Certify(t.Context(), c.request)
			wantStatus(t, err, c.code, c.reason, c.message)
		})
	}
	w.issuer.Store(nil)
	_, err := client.Certify(t.Context(), as(claims{}, webName))
	wantStatus(t, err, codes.Unavailable, csr.ReasonNotReady, "")
	if slices.ContainsFunc(w.records(audit.Intent), func(r audit.Record) bool { return r.Profile == "workload" }) {
		t.Error("a refused request was signed")
	}
}

func TestLinkerdTokensWorkOnNoOtherAPI(t *testing.T) {
	w := newEndpoint(t)
	conn, _ := w.dialLinkerd(nil)
	r := certifyRequest(claims{}, webName, newKey())
	must(identity.NewIdentityClient(conn).Certify(t.Context(), r)) // fills the token cache
	_, err := w.istio(bearer(string(r.Token)), ask(""))
	wantStatus(t, err, codes.Unauthenticated, csr.ReasonTokenAudience, "")
	_, err = w.native(bearer(string(r.Token)), askNative(""))
	wantStatus(t, err, codes.Unauthenticated, csr.ReasonTokenAudience, "")
}

func TestLinkerdPeerReconnectsWithItsCertificate(t *testing.T) {
	var revoked revoking
	var show atomic.Pointer[trust.Identity]
	w := newEndpoint(t, revoked.in)
	conn, peers := w.dialLinkerd(&show)
	check := func() error {
		_, err := healthpb.NewHealthClient(conn).Check(w.context(call{}), &healthpb.HealthCheckRequest{},
			grpc.WaitForReady(true))
		return err
	}
	wantStatus(t, check(), codes.Unauthenticated, csr.ReasonNoCredential, "")
	show.Store(w.svid(webURI, freshPod("uid-web")))
	for ctx := w.context(call{}); check() != nil; {
		if ctx.Err() != nil {
			t.Fatal("the connection without a certificate was not closed")
		}
	}
	if p := peers.last.Load(); p.ID.String() != webURI || p.Namespace != "foo" || p.ServiceAccount != "web" ||
		!slices.Equal(p.PodHash, csr.PodHash("Kubernetes", "uid-web")) {
		t.Errorf("peer %+v", p)
	}
	revoked.set.Store(revocation.NewSet([]string{webURI}, nil, true))
	if err := check(); status.Code(err) != codes.PermissionDenied {
		t.Errorf("revoked peer: %v", err)
	}

	show.Store(newEndpoint(t).svid(dbURI, nil))
	conn, _ = w.dialLinkerd(&show)
	wantStatus(t, check(), codes.Unauthenticated, csr.ReasonSVID, "")
}
