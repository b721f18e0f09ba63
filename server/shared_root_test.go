package server

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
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

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	adminclient "github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	serverID   = "spiffe://cluster.local/chancery/server"
	workloadID = "spiffe://cluster.local/ns/shop/sa/web"
)

// sharedRoot is a server whose issuer is plugged in under a root that other CAs share.
type sharedRoot struct {
	remoteServer
	files        string
	root, issuer *pkitest.CA
	others       map[string][]*pkitest.CA // chains without the root, the signer first
}

func newSharedRoot(t *testing.T) *sharedRoot {
	t.Parallel()
	s := &sharedRoot{files: t.TempDir(), root: pkitest.New(t, "root", nil)}
	s.t = t
	s.issuer = pkitest.New(t, "chancery", s.root)
	s.plug(s.issuer)
	s.remoteServer = startRemote(t, "machines: {}\nissuer: {cacerts: "+s.files+"}\n")
	s.others = map[string][]*pkitest.CA{
		"SPIRE or a sibling":   {pkitest.New(t, "spire", s.root)},
		"the parent":           {s.root},
		"a CA below an issuer": {pkitest.New(t, "downstream", s.issuer), s.issuer},
		"a copy of the issuer's name": {pkitest.New(t, "chancery", s.root, func(c *pkitest.Spec) {
			c.SubjectKeyId = s.issuer.Cert.SubjectKeyId
		}), s.issuer},
	}
	return s
}

func (s *sharedRoot) plug(issuer *pkitest.CA) {
	for name, text := range pkitest.CACerts([]*pkitest.CA{issuer}, s.root) {
		s.write(filepath.Join(s.files, name), text)
	}
}

func (s *sharedRoot) write(path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// replaceIssuer returns once the server's own certificate is from a new issuer.
func (s *sharedRoot) replaceIssuer() {
	next := pkitest.New(s.t, "next", s.root)
	s.plug(next)
	s.await("the issuer is replaced", func() bool { return s.state.own().Leaf().CheckSignatureFrom(next.Cert) == nil })
}

// signedBy returns an SVID with a recent attestation, as a renewal needs it.
func signedBy(id string, chain ...*pkitest.CA) *trust.Identity {
	text := fmt.Sprintf("chancery-attestation-v1:cluster=Kubernetes&time=%d", time.Now().Unix())
	key := must(ca.GenerateKey(ca.P256))
	der := must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		URIs: []*url.URL{must(url.Parse(id))}, NotAfter: time.Now().Add(time.Hour),
		ExtraExtensions: []pkix.Extension{{Id: tbs.OIDDirectoryAttributes, Value: directoryAttributes(text)}},
	}, chain[0].Cert, key.Public(), chain[0].Key))
	svid := &trust.Identity{ID: must(trust.ParseID(id)), Chain: must(x509.ParseCertificates(der)), Key: key}
	for _, c := range chain {
		svid.Chain = append(svid.Chain, c.Cert)
	}
	return svid
}

func directoryAttributes(description string) []byte {
	type attribute struct {
		Type   asn1.ObjectIdentifier
		Values []string `asn1:"set"`
	}
	return must(asn1.Marshal([]attribute{{tbs.OIDDescription, []string{description}}}))
}

// agentOf is an agent with a token and a copy of the roots.
type agentOf struct {
	client.Config
	files client.PinnedTrustConfig
	log   *strings.Builder
}

func (a *agentOf) restart() { a.PinnedTrust = client.OpenPinnedTrust(a.files) }

// agent returns a new agent, with or without the pin file.
func (s *sharedRoot) agent(withPin bool) *agentOf {
	roots := filepath.Join(s.t.TempDir(), "roots.pem")
	s.write(roots, pkitest.PEM(s.root))
	if withPin {
		s.write(roots+".pin", string(must(os.ReadFile(s.state.settings.Storage.RootsFile()+".pin"))))
	}
	a := &agentOf{log: new(strings.Builder), Config: client.Config{
		Domain: s.state.settings.Storage.domain, ID: must(trust.ParseID(workloadID)), Roots: client.RootsFile(roots),
		Token: func(context.Context) (string, error) { return "secret", nil },
	}}
	a.files = client.PinnedTrustConfig{
		File: roots + ".bundle", Domain: a.Domain, RootsFile: roots, Logger: slog.New(slog.NewTextHandler(a.log, nil)),
	}
	a.restart()
	return a
}

func (s *sharedRoot) issue(c *agentOf, server string) error {
	c.Servers = []string{server}
	_, _, err := client.New(c.Config).Issue(s.t.Context(), must(ca.GenerateKey(ca.P256)))
	return err
}

// wantTrusted checks that an agent sends its token to the real server, which finds it malformed.
func (s *sharedRoot) wantTrusted(c *agentOf) {
	s.t.Helper()
	err := s.issue(c, s.listeners.issuance.Addr().String())
	if r, ok := errors.AsType[*client.Refused](err); !ok || r.Reason != "TOKEN_MALFORMED" {
		s.t.Errorf("with the real server: %v", err)
	}
}

// otherServer is an impostor with the server's SPIFFE ID from another CA. It replays the real server's public data.
type otherServer struct {
	addr  string
	calls atomic.Int32 // other than GetBundle, and so with a credential
}

func (s *sharedRoot) otherServer(bundle *chanceryv1.SignedBundle, e endorsement.Func, by ...*pkitest.CA) *otherServer {
	svid := signedBy(serverID, by...)
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	o := &otherServer{addr: l.Addr().String()}
	g := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return endorsement.Attach(svid.TLSCertificate(), hello, e), nil
		},
	})), grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if method, _ := grpc.MethodFromServerStream(stream); method == chanceryv1.Issuance_GetBundle_FullMethodName {
			return stream.SendMsg(bundle)
		}
		o.calls.Add(1)
		return status.Error(codes.PermissionDenied, "received")
	}))
	go g.Serve(l)
	s.t.Cleanup(g.Stop)
	return o
}

// unendorsedBundle returns the current roots as they were signed below format 9, some generations later.
func (s *sharedRoot) unendorsedBundle(later uint64) *chanceryv1.SignedBundle {
	var b chanceryv1.Bundle
	if err := proto.Unmarshal(must(s.distributor.Bundles().Newest()).GetBundle(), &b); err != nil {
		s.t.Fatal(err)
	}
	b.ServersEndorsed = false
	b.Generation += later
	signed := must(s.distributor.BundleSigner()).Sign(must(proto.Marshal(&b)))
	return &chanceryv1.SignedBundle{Bundle: signed.Bundle, Signature: signed.Signature, Key: signed.Key}
}

func TestOnlyOwnIssuersMakeAdminsAndRenewals(t *testing.T) {
	s := newSharedRoot(t)
	renew := func(chain ...*pkitest.CA) error {
		c := s.agent(true)
		svid := signedBy(workloadID, chain...)
		c.Token = nil
		c.Current = func() *trust.Identity { return svid }
		return s.issue(c, s.listeners.issuance.Addr().String())
	}
	for _, when := range []string{"at first", "with a new issuer"} {
		for name, chain := range s.others {
			t.Log(when+":", name)
			s.wantRefused(s.dial(signedBy(alice, chain...).TLSCertificate()), remote.ReasonUntrusted, alice)
			if err := renew(chain...); !strings.Contains(fmt.Sprint(err), "SVID_INVALID") {
				t.Errorf("renewal: %v", err)
			}
		}
		s.wantCaller(s.dial(signedBy(alice, s.issuer).TLSCertificate()), alice+" admin")
		if err := renew(s.issuer); err != nil {
			t.Errorf("%s: renewing a certificate of the first issuer: %v", when, err)
		}
		if when == "at first" {
			s.replaceIssuer()
		}
	}
}

func TestClientsSendNothingToAServerOfAnotherCA(t *testing.T) {
	s := newSharedRoot(t)
	token := must(adminv1.NewMachinesClient(s.socket()).CreateJoinToken(t.Context(),
		&adminv1.CreateJoinTokenRequest{Ttl: durationpb.New(time.Hour)})).GetToken()
	admin, _ := s.create(alice)
	current := must(s.distributor.Bundles().Newest())
	replayed := s.unendorsedBundle(0)
	_, otherKey, _ := ed25519.GenerateKey(rand.Reader)
	endorsements := map[string]endorsement.Func{
		"none":   nil,
		"a copy": func(*x509.Certificate) []byte { return s.distributor.Endorse(s.state.own().Leaf()) },
		"its own key": func(leaf *x509.Certificate) []byte {
			return endorsement.Staple(endorsement.Sign(otherKey, leaf, false), nil)
		},
	}
	pinned := s.agent(false)
	must(pinned.PinnedTrust.Take(nil, current))
	tryJoin := func(o join.Options, server string) error {
		o.StateDir = t.TempDir()
		o.Servers = []string{server}
		_, err := join.Join(t.Context(), o)
		return err
	}
	oidc := func(context.Context) (string, error) { return "secret", nil }
	s.others["a stolen issuer"] = []*pkitest.CA{s.issuer}
	for name, chain := range s.others {
		for kind, endorse := range endorsements {
			o := s.otherServer(replayed, endorse, chain...)
			same := s.otherServer(current, endorse, chain...)
			downstream := s.agent(true)
			downstream.Servers = []string{o.addr}
			_, parentErr := client.NewParent(downstream.Config).Sign(t.Context(), []byte("csr"))
			_, adminErr := adminclient.Dial(admin, "tls://"+o.addr)
			for who, err := range map[string]error{
				"an agent at first contact":  s.issue(s.agent(true), o.addr),
				"an agent with a pinned key": s.issue(pinned, o.addr),
				"a downstream server":        parentErr,
				"an admin":                   adminErr,
				"join with a token":          tryJoin(join.Options{Token: token}, o.addr),
				"join with roots": tryJoin(join.Options{
					Method: "ci", OIDCToken: oidc, ServerRoots: s.state.settings.Storage.RootsFile(),
				}, o.addr),
				"join with a pin": tryJoin(join.Options{
					Method: "ci", OIDCToken: oidc, CAPin: s.distributor.ServerPin(),
				}, same.addr),
			} {
				if _, ok := errors.AsType[*endorsement.Error](err); !ok && !strings.Contains(fmt.Sprint(err), "endorsed") {
					t.Errorf("%s, server from %s, endorsement %s: %v", who, name, kind, err)
				}
			}
			if n := o.calls.Load() + same.calls.Load(); n > 0 {
				t.Errorf("a server from %s with endorsement %s got %d credentials", name, kind, n)
			}
		}
	}

	t.Log("the same clients trust the real server, also after an issuer that they missed")
	s.replaceIssuer()
	s.wantTrusted(pinned)
	s.wantTrusted(s.agent(true))
	conn := must(adminclient.Dial(admin, s.address()))
	defer conn.Close()
	s.wantCaller(conn, alice+" admin")
	if err := tryJoin(join.Options{Token: token}, s.listeners.issuance.Addr().String()); err != nil {
		t.Error(err)
	}
}

// An agent may have stored a bundle from before format 9, whose servers had no endorsement.
func TestOnlyANewerBundleEndsTheRequirementOfEndorsements(t *testing.T) {
	s := newSharedRoot(t)
	c := s.agent(false)
	reaches := func(bundle *chanceryv1.SignedBundle) bool {
		other := s.otherServer(bundle, nil, s.issuer)
		t.Log(s.issue(c, other.addr))
		return other.calls.Load() > 0
	}
	must(c.PinnedTrust.Take(nil, s.unendorsedBundle(0)))
	if s.wantTrusted(c); !reaches(s.unendorsedBundle(0)) {
		t.Error("the agent refuses a server whose bundle requires no endorsement")
	}
	must(c.PinnedTrust.Take(nil, must(s.distributor.Bundles().Newest())))
	must(c.PinnedTrust.Take(nil, s.unendorsedBundle(0))) // from a replica that is behind
	if c.restart(); reaches(s.unendorsedBundle(0)) {
		t.Error("a replayed bundle ends the requirement")
	}
	forged := s.unendorsedBundle(1)
	forged.Signature = s.unendorsedBundle(0).GetSignature()
	if reaches(forged) {
		t.Error("a forged bundle ends the requirement")
	}
	if !reaches(s.unendorsedBundle(1)) {
		t.Error("the agent refuses a server without an endorsement that has the bundle key and a newer bundle")
	}
}

func TestClientsWithoutAPinWarn(t *testing.T) {
	s := newSharedRoot(t)
	for _, withPin := range []bool{true, false} {
		c := s.agent(withPin)
		if s.wantTrusted(c); strings.Contains(c.log.String(), "roots.pem.pin") == withPin {
			t.Errorf("with a pin: %t; the agent logs %q", withPin, c.log)
		}
	}
	c := s.agent(true)
	s.write(c.files.RootsFile+".pin", "damaged")
	if err := s.issue(c, s.listeners.issuance.Addr().String()); !strings.Contains(fmt.Sprint(err), "pin: invalid CA pin") {
		t.Errorf("with a damaged pin file: %v", err)
	}

	_, dir := s.create(alice)
	pinFile := filepath.Join(string(dir), "bundle.pem.pin")
	dial := func(address string) (warning, _ error) {
		conn, err := adminclient.Dial(adminclient.WithOptions(t.Context(), adminclient.Options{
			Credentials: string(dir), Warn: func(err error) { warning = err },
		}), address)
		if err == nil {
			conn.Close()
		}
		return warning, err
	}
	if err := os.Remove(pinFile); err != nil { // as in a directory from before the upgrade
		t.Fatal(err)
	}
	other := "tls://" + s.otherServer(nil, nil, s.root).addr
	if warning, _ := dial(other); !strings.Contains(fmt.Sprint(warning), adminclient.EnvCAPin) {
		t.Errorf("an admin without a pin is warned: %v", warning)
	}
	if warning, err := dial(s.address()); warning != nil || err != nil {
		t.Errorf("with the real server: %v, %v", warning, err)
	}
	if _, err := dial(other); err == nil {
		t.Error("the admin's directory did not get the pin from the real server")
	}
}
