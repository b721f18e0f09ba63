package csr_test

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/csrtest"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/trust"
)

var (
	issuersTd = must(trust.ParseDomain("cluster.local"))
	east      = must(trust.WorkloadID(issuersTd, "chancery", "east"))
	deep      = must(trust.WorkloadID(issuersTd, "chancery", "deep"))
	web       = must(trust.WorkloadID(issuersTd, "foo", "web"))
	tokenKey  = must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
)

// issuersEndpoint is a real server that signs issuers for two downstream servers.
type issuersEndpoint struct {
	t       *testing.T
	made    *catest.Signer
	root    *ca.Issuer
	issuer  *ca.Issuer
	roots   *trust.Bundle
	addr    string
	fails   error // returned by signing, if not nil
	revoked atomic.Pointer[revocation.Set]
}

func newIssuersEndpoint(t *testing.T) *issuersEndpoint {
	t.Helper()
	dir := t.TempDir()
	w := &issuersEndpoint{t: t, made: catest.NewSigner(t, issuersTd)}
	w.issuer = w.made.NewIssuer(1)
	w.roots = w.issuer.Bundle()
	w.root = must(ca.NewIssuer(ca.IssuerConfig{
		Domain: issuersTd, Key: w.made.RootKey, Chain: []*x509.Certificate{w.made.Root}, Bundle: w.roots, LogID: ca.MinLogID + 1, Log: w.made.Log,
	}))
	jwks := filepath.Join(dir, "jwks.json")
	data := must(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{KeyID: "k", Key: tokenKey.Public(), Use: "sig"}}}))
	if err := os.WriteFile(jwks, data, 0o600); err != nil {
		t.Fatal(err)
	}
	cluster := must(podauth.New(podauth.Config{Name: "Kubernetes", Issuer: "https://k8s.test", Audiences: []string{"chancery"}, JWKSFile: jwks}))
	service := must(csr.NewService(csr.Config{
		Distributor: &csrtest.Distributor{OnRevoked: w.revoked.Load},
		Authority:   &csrtest.Authority{Domain: issuersTd, Issuer: func() (*ca.Issuer, error) { return w.issuer, nil }},
		Profile:     w.made.Profile,
		Clusters:    map[string]csr.ClusterConfig{"Kubernetes": {Cluster: outageTokens{cluster}}},
		Log:         w.made.Log, Sampler: &ca.Sampler{}, Logger: slog.New(slog.DiscardHandler), Metrics: csr.NewMetrics(prometheus.NewRegistry()),
	}))
	own := w.identity(trust.SystemID(issuersTd, "server"), ca.ServerProfile())
	desc := csr.DownstreamService(service, csr.DownstreamConfig{Domain: issuersTd, Signer: w, Grants: map[trust.ID]csr.DownstreamGrant{
		east: {MaxLifetime: 24 * time.Hour}, deep: {MaxLifetime: time.Hour, PathLen: 2},
	}})
	s := csr.NewServer(service, func() *trust.Identity { return own }, desc)
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	w.addr = l.Addr().String()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- s.Run(ctx, l) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return w
}

func (w *issuersEndpoint) DomainOf(string) (trust.Domain, error) { return issuersTd, nil }

func (w *issuersEndpoint) SignIssuer(ctx context.Context, _ string, pub crypto.PublicKey, terms ca.IssuerTerms, who audit.Requester) ([]*x509.Certificate, error) {
	if w.fails != nil {
		return nil, w.fails
	}
	cert, err := w.root.SignSubordinate(ctx, pub, terms, who)
	return []*x509.Certificate{cert}, err
}

func (w *issuersEndpoint) identity(id trust.ID, p *ca.Profile) *trust.Identity {
	r := ca.Request{ID: id}
	if !id.Reserved() {
		r.Attestation = &ca.Attestation{Cluster: "Kubernetes", Time: time.Now()}
	}
	return catest.Identity(w.t, w.issuer, p, r)
}

func issuersToken(id trust.ID) string {
	ns, sa, _ := id.Workload()
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: tokenKey, KeyID: "k"}}, nil))
	now := time.Now()
	claims := must(json.Marshal(map[string]any{
		"iss": "https://k8s.test", "aud": []string{"chancery"}, "sub": fmt.Sprintf("system:serviceaccount:%s:%s", ns, sa), "iat": now.Unix(), "nbf": now.Unix(),
		"exp": now.Add(time.Hour).Unix(), "jti": "j-" + sa,
		"kubernetes.io": map[string]any{"namespace": ns, "serviceaccount": map[string]string{"name": sa, "uid": "u"}},
	}))
	return must(must(signer.Sign(claims)).CompactSerialize())
}

// call sends a request with a token, and with own as the client certificate if that is not nil.
func (w *issuersEndpoint) call(token string, own *trust.Identity, r *chanceryv1.SignIssuerRequest) ([]*x509.Certificate, error) {
	tls := trust.ClientTLS(trust.SystemID(issuersTd, "server"), trust.Only(w.roots), func() *trust.Identity { return own })
	conn := must(grpc.NewClient(w.addr, grpc.WithTransportCredentials(credentials.NewTLS(tls))))
	defer conn.Close()
	ctx := w.t.Context()
	if token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	}
	resp, err := chanceryv1.NewIssuersClient(conn).SignIssuer(ctx, r)
	if err != nil {
		return nil, err
	}
	var chain []*x509.Certificate
	for _, der := range resp.GetChain() {
		chain = append(chain, must(x509.ParseCertificate(der)))
	}
	return chain, nil
}

// outageTokens treats a token with the prefix "expired." as one that was accepted only because of an outage.
type outageTokens struct{ csr.Cluster }

func (o outageTokens) Authenticate(ctx context.Context, token string) (csr.Caller, error) {
	token, expired := strings.CutPrefix(token, "expired.")
	c, err := o.Cluster.Authenticate(ctx, token)
	c.TokenExpired = expired
	return c, err
}

func TestD20NoIssuerForAnExpiredToken(t *testing.T) {
	request := &chanceryv1.SignIssuerRequest{Csr: issuersNewCSR(must(ca.GenerateKey(ca.P256)))}
	_, err := newIssuersEndpoint(t).call("expired."+issuersToken(east), nil, request)
	if reasonOf(err) != csr.ReasonTokenExpired {
		t.Errorf("got %v", err)
	}
}

func issuersNewCSR(key crypto.Signer) []byte { return must(parent.Request(issuersTd, key)) }

func reasonOf(err error) string {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return ""
}

// A listed caller gets an issuer that passes all downstream checks and has the configured terms, whatever it requests.
func TestD20ListedCallersGetWhatTheirGrantSays(t *testing.T) {
	w := newIssuersEndpoint(t)
	key := must(ca.GenerateKey(ca.P256))
	for _, c := range []struct {
		who      trust.ID
		asked    time.Duration
		lifetime time.Duration
		pathLen  int
	}{
		{east, 0, 24 * time.Hour, 0}, {east, 2 * time.Hour, 2 * time.Hour, 0}, {east, 1000 * time.Hour, 24 * time.Hour, 0},
		{east, -time.Hour, 24 * time.Hour, 0}, {east, time.Nanosecond, ca.MinTTL, 0}, {deep, 5 * time.Hour, time.Hour, 2},
	} {
		begun := time.Now()
		chain, err := w.call(issuersToken(c.who), nil, &chanceryv1.SignIssuerRequest{Csr: issuersNewCSR(key), Lifetime: durationpb.New(c.asked)})
		if err != nil {
			t.Fatalf("%s, %s: %v", c.who, c.asked, err)
		}
		if _, err := parent.Check(issuersTd, key.Public(), chain, w.roots, time.Now()); err != nil {
			t.Error(err)
		}
		if lifetime := chain[0].NotAfter.Sub(begun); lifetime > c.lifetime+time.Minute || lifetime < c.lifetime-2*time.Second || chain[0].MaxPathLen != c.pathLen {
			t.Errorf("%s, %s: lives %s, path length %d", c.who, c.asked, lifetime, chain[0].MaxPathLen)
		}
	}
	log := string(must(os.ReadFile(w.made.AuditFile)))
	if !strings.Contains(log, `"spiffe_id":"spiffe://cluster.local/ns/chancery/sa/east"`) || !strings.Contains(log, "JTI=j-east") {
		t.Errorf("the audit log does not tell who asked:\n%s", log)
	}
}

// By default no caller gets an issuer, with a workload's token, a certificate or no credential, and nothing is signed.
func TestNobodyElseGetsAnIssuer(t *testing.T) {
	w := newIssuersEndpoint(t)
	profile := must(ca.NewProfile("workload", ca.ProfileConfig{}))
	request := issuersNewCSR(must(ca.GenerateKey(ca.P256)))
	svid := w.identity(east, profile)
	// the claims of one under the signature of the other
	good := issuersToken(east)
	bad := issuersToken(web)
	forged := good[:strings.LastIndex(good, ".")] + bad[strings.LastIndex(bad, "."):]
	intents := func() int { return strings.Count(string(must(os.ReadFile(w.made.AuditFile))), `"event":"intent"`) }
	before := intents()
	for name, c := range map[string]struct {
		token  string
		own    *trust.Identity
		code   codes.Code
		reason string
	}{
		"a workload":                     {issuersToken(web), nil, codes.PermissionDenied, csr.ReasonIdentity},
		"the listed one's certificate":   {"", svid, codes.PermissionDenied, csr.ReasonNoCredential},
		"nobody":                         {"", nil, codes.Unauthenticated, csr.ReasonNoCredential},
		"a bad token":                    {forged, nil, codes.Unauthenticated, csr.ReasonTokenSignature},
		"a bad token beside an SVID":     {forged, svid, codes.PermissionDenied, csr.ReasonNoCredential},
		"another account":                {issuersToken(must(trust.WorkloadID(issuersTd, "chancery", "east2"))), nil, codes.PermissionDenied, csr.ReasonIdentity},
		"the server's own identity":      {"", w.identity(trust.SystemID(issuersTd, "server"), ca.ServerProfile()), codes.Unauthenticated, csr.ReasonSVID},
		"a workload, beside listed SVID": {issuersToken(web), svid, codes.PermissionDenied, csr.ReasonIdentity},
	} {
		if name == "the server's own identity" {
			before++ // made for this test
		}
		_, err := w.call(c.token, c.own, &chanceryv1.SignIssuerRequest{Csr: request})
		if status.Code(err) != c.code || reasonOf(err) != c.reason {
			t.Errorf("%s: %v (%s); want %s (%s)", name, err, reasonOf(err), c.code, c.reason)
		}
	}
	if after := intents(); after != before {
		t.Errorf("%d certificates were signed", after-before)
	}
	w.made.Log.Close() // flushes pending records
	if log := string(must(os.ReadFile(w.made.AuditFile))); strings.Count(log, `"event":"denied"`) < 8 {
		t.Error("not every refusal is in the audit log")
	}
}

// A listed identity that is revoked gets no issuer until it is restored, though its token is good.
func TestRevokedServerGetsNoIssuer(t *testing.T) {
	w := newIssuersEndpoint(t)
	r := &chanceryv1.SignIssuerRequest{Csr: issuersNewCSR(must(ca.GenerateKey(ca.P256)))}
	w.revoked.Store(revocation.NewSet([]string{east.String()}, nil, true))
	if _, err := w.call(issuersToken(east), nil, r); status.Code(err) != codes.PermissionDenied || reasonOf(err) != csr.ReasonRevoked {
		t.Errorf("got %v", err)
	}
	w.revoked.Store(nil)
	if _, err := w.call(issuersToken(east), nil, r); err != nil {
		t.Errorf("restored: %v", err)
	}
}

// Only the key of a CSR is used, and it needs proof of possession. Names other than the trust domain's URI are refused.
func TestInvariant2OfACSROnlyTheKeyCounts(t *testing.T) {
	w := newIssuersEndpoint(t)
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	request := func(template x509.CertificateRequest) []byte {
		return must(x509.CreateCertificateRequest(rand.Reader, &template, key))
	}
	uri := func(s string) []*url.URL { return []*url.URL{must(url.Parse(s))} }
	broken := issuersNewCSR(key)
	broken[len(broken)-1] ^= 1
	for name, c := range map[string]struct {
		der    []byte
		life   *durationpb.Duration
		reason string
	}{
		"nothing":         {nil, nil, csr.ReasonCSR},
		"garbage":         {[]byte("garbage"), nil, csr.ReasonCSR},
		"too large":       {make([]byte, 17<<10), nil, csr.ReasonCSR},
		"not possessed":   {broken, nil, csr.ReasonCSR},
		"a workload's ID": {request(x509.CertificateRequest{URIs: uri("spiffe://cluster.local/ns/a/sa/b")}), nil, csr.ReasonCSR},
		"another domain":  {request(x509.CertificateRequest{URIs: uri("spiffe://other")}), nil, csr.ReasonCSR},
		"a DNS name":      {request(x509.CertificateRequest{DNSNames: []string{"a.example"}}), nil, csr.ReasonCSR},
		"a small key":     {smallKeyCSR, nil, csr.ReasonCSR},
		"D20: overflow":   {issuersNewCSR(key), &durationpb.Duration{Seconds: 1 << 61}, csr.ReasonLifetime},
	} {
		_, err := w.call(issuersToken(east), nil, &chanceryv1.SignIssuerRequest{Csr: c.der, Lifetime: c.life})
		if status.Code(err) != codes.InvalidArgument || reasonOf(err) != c.reason {
			t.Errorf("%s: %v (%s)", name, err, reasonOf(err))
		}
	}
	chain, err := w.call(issuersToken(east), nil, &chanceryv1.SignIssuerRequest{Csr: request(x509.CertificateRequest{})})
	if err != nil || len(chain[0].URIs) != 1 || chain[0].URIs[0].String() != "spiffe://cluster.local" || !chain[0].IsCA {
		t.Errorf("a CSR without names: %v", err)
	}
}

// smallKeyCSR asks for a P-224 key's certificate.
var smallKeyCSR = must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, must(ecdsa.GenerateKey(elliptic.P224(), rand.Reader))))

// Failures of the signing server are reported as server errors, without details.
func TestFaultsOfTheSigner(t *testing.T) {
	w := newIssuersEndpoint(t)
	r := &chanceryv1.SignIssuerRequest{Csr: issuersNewCSR(must(ca.GenerateKey(ca.P256)))}
	for _, c := range []struct {
		err  error
		code codes.Code
	}{
		{fmt.Errorf("%w: disk full at /secret/path", ca.ErrNotReady), codes.Unavailable}, {errors.New("token at /secret/path lost"), codes.Internal},
		{fmt.Errorf("%w: of no kind", ca.ErrKey), codes.InvalidArgument},
		{&csr.Denial{Code: codes.FailedPrecondition, Reason: csr.ReasonDomain}, codes.FailedPrecondition},
	} {
		w.fails = c.err
		_, err := w.call(issuersToken(east), nil, r)
		if status.Code(err) != c.code || strings.Contains(err.Error(), "/secret/path") {
			t.Errorf("%v became %v", c.err, err)
		}
	}
	w.fails = nil
	w.made.Log.Close() // nothing may be signed without an audit log
	if _, err := w.call(issuersToken(east), nil, r); status.Code(err) != codes.Unavailable {
		t.Errorf("without an audit log: %v", err)
	}
}
