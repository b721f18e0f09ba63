package server

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

const (
	alice  = "spiffe://cluster.local/admin/alice"
	victor = "spiffe://cluster.local/admin/victor"
	people = "admins: [" + alice + ", spiffe://cluster.local/ns/ci/sa/deploy, spiffe://partner.example/admin/pat]\n" +
		"viewers: [" + victor + "]\nissuanceLog: log\n"
)

// remoteServer is a running server with adminListen.
type remoteServer struct {
	*Server
	t *testing.T
}

func startRemote(t *testing.T, more string, extensions ...Extension) remoteServer {
	srv, stop := started(t, people+more, extensions...)
	t.Cleanup(stop)
	s := remoteServer{srv, t}
	s.await("revocations are loaded", func() bool {
		_, sure := srv.distributor.Revoked().Certificate(srv.state.own().Leaf())
		return sure
	})
	return s
}

func (s remoteServer) await(what string, done func() bool) {
	s.t.Helper()
	process.Eventually(s.t, process.Timeout, what, func() error {
		if !done() {
			return errors.New("not yet")
		}
		return nil
	})
}

// svid signs a certificate for any identity without the server's knowledge.
func (s remoteServer) svid(id string, notAfter time.Time) *tls.Certificate {
	issuer := must(s.state.authority.Signing.Issuers()).First
	key := must(ca.GenerateKey(ca.P256))
	der := must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		URIs: []*url.URL{must(url.Parse(id))}, NotBefore: time.Now().Add(-time.Minute), NotAfter: notAfter,
	}, issuer.Chain()[0], key.Public(), issuer.Key))
	return &tls.Certificate{Certificate: [][]byte{der, issuer.Chain()[0].Raw}, PrivateKey: key}
}

func (s remoteServer) valid(id string) *tls.Certificate { return s.svid(id, time.Now().Add(time.Hour)) }

// dial connects over TLS with a certificate, which may be empty.
func (s remoteServer) dial(cert *tls.Certificate) *grpc.ClientConn {
	config := trust.ClientTLS(s.state.own().ID, s.state.own().Bundle.Of, nil)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	conn := must(grpc.NewClient(s.access.listener.Load().Addr().String(),
		grpc.WithTransportCredentials(credentials.NewTLS(config))))
	s.t.Cleanup(func() { conn.Close() })
	return conn
}

func (s remoteServer) socket() *client.Conn {
	conn := must(client.Dial(s.t.Context(), s.state.settings.Storage.AdminSocket()))
	s.t.Cleanup(func() { conn.Close() })
	return conn
}

// audited returns the records so far, including those that were only queued.
func (s remoteServer) audited(keep func(audit.Record) bool) (records []audit.Record) {
	if err := s.state.log.Append(audit.Record{Event: audit.Started}); err != nil {
		s.t.Fatal(err)
	}
	for line := range strings.Lines(string(must(os.ReadFile(s.state.settings.AuditLog)))) {
		var r audit.Record
		if json.Unmarshal([]byte(line), &r) == nil && keep(r) {
			records = append(records, r)
		}
	}
	return records
}

func (s remoteServer) wantRefused(conn grpc.ClientConnInterface, reason, actor string) {
	s.t.Helper()
	matches := func(r audit.Record) bool { return r.Reason == reason && r.Actor == actor && r.Requester.Remote != "" }
	before := len(s.audited(matches))
	_, err := whoAmI(s.t.Context(), conn)
	if n := len(s.audited(matches)) - before; err == nil || n != 1 {
		s.t.Errorf("got %v and %d audit records; want a refusal of %q with %s", err, n, actor, reason)
	}
}

func whoAmI(ctx context.Context, conn grpc.ClientConnInterface) (string, error) {
	me, err := adminv1.NewAccessClient(conn).WhoAmI(ctx, new(adminv1.WhoAmIRequest))
	return me.GetName() + " " + me.GetRole(), err
}

func (s remoteServer) wantCaller(conn grpc.ClientConnInterface, want string) {
	s.t.Helper()
	if got, err := whoAmI(s.t.Context(), conn); err != nil || got != want {
		s.t.Fatalf("the caller is %q (%v), want %q", got, err, want)
	}
}

// callEmpty sends one empty message to a unary or streaming RPC, and returns the error of the first response.
func callEmpty(ctx context.Context, conn *grpc.ClientConn, method string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method,
		grpc.MaxCallRecvMsgSize(64<<20))
	if err != nil {
		return err
	}
	_ = stream.SendMsg(new(emptypb.Empty)) // RecvMsg returns the status
	if err := stream.RecvMsg(new(emptypb.Empty)); err != nil && status.Code(err) != codes.Unknown {
		return err
	}
	return nil
}

func TestD14EveryRPCForEveryRole(t *testing.T) {
	s := startRemote(t, "jwt: {}\n")
	var methods []string
	for service, info := range access.NewServer(s.adminAPI).GetServiceInfo() {
		for _, m := range info.Methods {
			methods = append(methods, "/"+service+"/"+m.Name)
		}
	}
	slices.Sort(methods)
	if len(methods) < 40 {
		t.Fatalf("only %d RPCs are registered", len(methods))
	}
	s.await("the server has made its own changes", func() bool {
		state := s.state.authority.Document().Of(s.state.settings.Storage.domain)
		return state.JWTKeys.In(document.JWTActive) != nil && state.PublicBundleKey() != nil && state.LastCRL().Number > 0
	})
	// content leaves out what the server itself keeps changing: CRLs, acknowledgments and the lease.
	content := func() string {
		doc := s.state.authority.Document().Clone()
		state := doc.Of(s.state.settings.Storage.domain)
		for i := range state.Authorities {
			state.Authorities[i].CRL = nil
		}
		return string(must(json.Marshal([]any{doc.Domains, doc.Federated, len(doc.Live())})))
	}
	for _, c := range []struct {
		name    string
		cert    *tls.Certificate
		role    roles.Role
		refusal codes.Code
		reason  string
	}{
		{"", new(tls.Certificate), 0, codes.Unauthenticated, access.ReasonNoCredential},
		{"spiffe://cluster.local/ns/a/sa/b", s.valid("spiffe://cluster.local/ns/a/sa/b"), 0, codes.PermissionDenied,
			access.ReasonNoRole},
		{victor, s.valid(victor), roles.Viewer, codes.PermissionDenied, access.ReasonViewer},
		{alice, s.valid(alice), roles.Admin, codes.OK, ""},
	} {
		before := content()
		refused := 0
		for _, method := range methods {
			need, listed := roles.RoleFor(method)
			if !listed {
				t.Fatalf("%s has no role; add it to api/roles/roles.go", method)
			}
			conn := s.dial(c.cert)
			err := callEmpty(t.Context(), conn, method)
			conn.Close()
			switch code := status.Code(err); {
			case c.role < need:
				if refused++; code != c.refusal {
					t.Errorf("%q calls %s: got %v, want %s", c.name, method, err, c.refusal)
				}
			case slices.Contains([]codes.Code{codes.PermissionDenied, codes.Unauthenticated, codes.Internal}, code):
				t.Errorf("%q calls %s: %v", c.name, method, err)
			}
		}
		// An admin's empty requests are refused for their content.
		invalid := []string{"FILE_INVALID", "REGISTRATION_INVALID", "REGISTRATION_UNKNOWN", "BUNDLE_INVALID"}
		records := s.audited(func(r audit.Record) bool {
			return r.Event == audit.Denied && r.Actor == c.name &&
				(c.role < roles.Admin || !slices.Contains(invalid, r.Reason))
		})
		if len(records) != min(refused, 60) || (refused > 0 && records[0].Reason != c.reason) {
			t.Errorf("%q was refused %d times, with the audit records %+v", c.name, refused, records)
		}
		if after := content(); (after == before) != (c.role < roles.Admin) { // an admin's empty request rotates a key
			t.Errorf("the calls of %q turned the document\n%s\ninto\n%s", c.name, before, after)
		}
	}
	exports := s.audited(func(r audit.Record) bool { return r.Detail == "state export" })
	if len(exports) == 0 || slices.ContainsFunc(exports, func(r audit.Record) bool { return r.Actor != alice }) {
		t.Errorf("the state was exported by %+v, want only by %s", exports, alice)
	}
}

func TestD14CredentialsAreCheckedOnEveryCall(t *testing.T) {
	s := startRemote(t, "")
	ctx := t.Context()
	admin := chanceryv1.NewAdminClient(s.socket())
	if me := must(whoAmI(ctx, s.socket())); !strings.HasPrefix(me, "unix:") || !strings.HasSuffix(me, " admin") {
		t.Errorf("on the socket, the caller is %q", me)
	}
	s.wantRefused(s.dial(s.svid(alice, time.Now().Add(-time.Second))), remote.ReasonExpired, alice)
	s.wantRefused(s.dial(startRemote(t, "").valid(alice)), remote.ReasonUntrusted, "")

	expiring := s.dial(s.svid(alice, time.Now().Add(3*time.Second)))
	s.wantCaller(expiring, alice+" admin")

	cert := s.valid(alice)
	conn := s.dial(cert)
	s.wantCaller(conn, alice+" admin")
	serial := fmt.Sprintf("%x", must(x509.ParseCertificate(cert.Certificate[0])).SerialNumber.Bytes())
	must(s.state.authority.Revoker.Revoke(ctx, document.Revocation{Predicate: document.Predicate{Serial: serial}, Time: time.Now()}))
	s.await("the serial is revoked", func() bool { _, err := whoAmI(ctx, conn); return err != nil })
	s.wantRefused(conn, remote.ReasonRevoked, alice)

	conn = s.dial(s.valid(victor))
	s.wantCaller(conn, victor+" viewer")
	must(s.state.authority.Revoker.Revoke(ctx, document.Revocation{Predicate: document.Predicate{SPIFFEID: victor}, Time: time.Now()}))
	s.await("the identity is revoked", func() bool { _, err := whoAmI(ctx, conn); return err != nil })
	s.wantRefused(conn, remote.ReasonRevoked, victor)

	s.await("the certificate expires", func() bool {
		_, err := whoAmI(ctx, expiring)
		return err != nil && strings.Contains(err.Error(), "expired")
	})

	s.issueOver(s.dial(s.valid(alice))) // unrecorded: blocks the rotation, so the tainted root stays in the bundle
	conn = s.dial(s.valid(alice))
	s.wantCaller(conn, alice+" admin")
	must(admin.StartRotation(ctx, &chanceryv1.StartRotationRequest{Kind: "root", Reason: "compromised"}))
	s.wantRefused(conn, remote.ReasonTainted, alice)
}

func TestD14FederatedAdmin(t *testing.T) {
	s := startRemote(t, "")
	key := must(ca.GenerateKey(ca.P256))
	root := &x509.Certificate{
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign, NotAfter: time.Now().Add(time.Hour),
	}
	root.Subject.CommonName = "partner"
	root = must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, root, root, key.Public(), key))))
	as := func(id string) *grpc.ClientConn {
		leaf := &x509.Certificate{URIs: []*url.URL{must(url.Parse(id))}, NotAfter: root.NotAfter}
		der := must(x509.CreateCertificate(rand.Reader, leaf, root, key.Public(), key))
		return s.dial(&tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key})
	}
	const pat = "spiffe://partner.example/admin/pat"
	s.wantRefused(as(pat), remote.ReasonUntrusted, "")
	bundle := &spiffebundle.Bundle{Domain: must(trust.ParseDomain("partner.example")), Roots: []*x509.Certificate{root}}
	must(chanceryv1.NewAdminClient(s.socket()).ImportTrust(t.Context(),
		&chanceryv1.ImportTrustRequest{TrustDomain: "partner.example", Bundle: must(bundle.Marshal())}))
	s.wantCaller(as(pat), pat+" admin")
	s.wantRefused(as("spiffe://partner.example/admin/alice"), access.ReasonNoRole, "spiffe://partner.example/admin/alice")
	s.wantRefused(as(alice), remote.ReasonUntrusted, "")
	s.wantRefused(s.dial(s.valid("spiffe://cluster.local/admin/pat")), access.ReasonNoRole,
		"spiffe://cluster.local/admin/pat")
}

// create does what `chancery admin-cert create` does, and returns a context that selects the credentials.
func (s remoteServer) create(identity string) (context.Context, client.Directory) {
	dir := client.Directory(s.t.TempDir())
	key := must(ca.GenerateKey(ca.P256))
	if _, _, err := dir.Prepare(); err != nil || dir.WriteKey(key) != nil {
		s.t.Fatal(err)
	}
	csr := must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key))
	must(dir.Write(must(adminv1.NewAccessClient(s.socket()).IssueAdminCertificate(s.t.Context(),
		&adminv1.IssueAdminCertificateRequest{Identity: identity, Csr: csr})), key.Public()))
	return client.WithOptions(s.t.Context(), client.Options{Credentials: string(dir)}), dir
}

func (s remoteServer) address() string { return "tls://" + s.access.listener.Load().Addr().String() }

func TestAdminCertificateRequests(t *testing.T) {
	s := startRemote(t, "")
	csr := must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), must(ca.GenerateKey(ca.P256))))
	forged := slices.Clone(csr)
	forged[len(forged)-1]++
	for want, q := range map[string]*adminv1.IssueAdminCertificateRequest{
		"is not listed":          {Identity: "/admin/mallory", Csr: csr},
		"server is not listed":   {Identity: "/chancery/server", Csr: csr},
		"is a service account":   {Identity: "/ns/ci/sa/deploy", Csr: csr},
		"is not in trust domain": {Identity: "spiffe://partner.example/admin/pat", Csr: csr},
		"is not a SPIFFE ID":     {Identity: "alice", Csr: csr},
		"invalid CSR: x509":      {Identity: alice, Csr: forged},
		"has 0 bytes":            {Identity: alice},
		"profile.maxTTL":         {Identity: alice, Csr: csr, Ttl: durationpb.New(25 * time.Hour)},
	} {
		_, err := adminv1.NewAccessClient(s.socket()).IssueAdminCertificate(t.Context(), q)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	s.create("/admin/victor")
	intents := s.audited(func(r audit.Record) bool { return r.Event == audit.Intent && r.Profile == "admin" })
	if len(intents) != 1 || intents[0].SPIFFEID != victor || !strings.HasPrefix(intents[0].Requester.User, "unix:") {
		t.Errorf("the audit log has the intents %+v", intents)
	}
}

// One connection, like that of the console, outlasts the migration that it starts.
func TestAdminRunsAMigration(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "rotation: {readers: 1s}\n")
	ctx, dir := s.create(alice)
	leaf := func() *x509.Certificate { leaf, _, _ := dir.Prepare(); return leaf }
	first := leaf()
	conn := must(client.Dial(ctx, s.address()))
	defer conn.Close()
	admin := chanceryv1.NewAdminClient(conn)
	must(admin.StartRotation(ctx, &chanceryv1.StartRotationRequest{Kind: "root", ToDomain: "new.example"}))
	var last *chanceryv1.RotationStatus
	process.Eventually(t, process.Timeout, "the migration finishes", func() error {
		if last = must(admin.GetRotation(ctx, new(chanceryv1.GetRotationRequest))); last.GetRotation() != nil {
			return fmt.Errorf("%v", last.GetRotation())
		}
		return nil
	})
	if past := last.GetPast()[0]; past.GetOutcome() != "done" || past.GetActor() != alice {
		t.Errorf("the migration is %v", past)
	}
	again := must(client.Dial(ctx, s.address()))
	defer again.Close()
	s.wantCaller(again, "spiffe://new.example/admin/alice admin")
	if !leaf().NotAfter.Equal(first.NotAfter) {
		t.Errorf("the refresh moved the expiry from %s to %s", first.NotAfter, leaf().NotAfter)
	}
}

func TestClientVerifiesTheServer(t *testing.T) {
	s := startRemote(t, "")
	other := startRemote(t, "")
	ctx, dir := s.create(alice)
	if _, err := client.Dial(ctx, other.address()); err == nil || !strings.Contains(err.Error(), "bundle.pem") {
		t.Errorf("with another CA's server: %v", err)
	}
	wrongID := client.WithOptions(ctx, client.Options{
		Credentials: string(dir), ServerID: "spiffe://partner.example/chancery/server",
	})
	if _, err := client.Dial(wrongID, s.address()); err == nil || !strings.Contains(err.Error(), "claims to be") {
		t.Errorf("with another ID: %v", err)
	}
	down := process.FreeAddr(t)
	both := "tls://" + down + "," + s.access.listener.Load().Addr().String()
	conn := must(client.Dial(ctx, both))
	defer conn.Close()
	s.wantCaller(conn, alice+" admin")
	all, err := client.DialAll(ctx, both, nil)
	if len(all) != 1 || !errors.Is(err, client.ErrUnreachable) || !strings.Contains(err.Error(), down) {
		t.Fatalf("got %d connections and %v", len(all), err)
	}
	all[0].Close()
	err = client.WithConn(ctx, "tls://"+s.listeners.issuance.Addr().String(), time.Minute,
		func(ctx context.Context, conn *grpc.ClientConn) error { _, err := whoAmI(ctx, conn); return err })
	if err == nil || !strings.Contains(err.Error(), "adminListen") {
		t.Errorf("with the main listener: %v", err)
	}
}
