package server

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/test/process"
)

// issueOver runs `admin-cert create` for Alice over a connection.
func (s remoteServer) issueOver(conn grpc.ClientConnInterface) *tls.Certificate {
	key := must(ca.GenerateKey(ca.P256))
	csr := must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key))
	issued := must(adminv1.NewAccessClient(conn).IssueAdminCertificate(s.t.Context(),
		&adminv1.IssueAdminCertificateRequest{Identity: alice, Csr: csr}))
	return &tls.Certificate{Certificate: issued.GetChain(), PrivateKey: key}
}

// finishRotation polls over a connection until no rotation is in progress.
func (s remoteServer) finishRotation(conn grpc.ClientConnInterface) {
	s.t.Helper()
	process.Eventually(s.t, process.Timeout, "the rotation finishes", func() error {
		status := must(chanceryv1.NewAdminClient(conn).GetRotation(s.t.Context(), new(chanceryv1.GetRotationRequest)))
		if r := status.GetRotation(); r != nil {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
}

func (s remoteServer) whoIs(credentials context.Context) (string, error) {
	conn, err := client.Dial(credentials, s.address())
	if err != nil {
		return "", err
	}
	defer conn.Close()
	return whoAmI(credentials, conn)
}

func TestAnIdleViewerHoldsNoRotationAndReturns(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "rotation: {readers: 1s}\n")
	idle, dir := s.create(victor)
	unpinned, unpinnedDir := s.create(victor)
	must(0, os.Remove(filepath.Join(string(unpinnedDir), "bundle.pem.pin")))
	revoked, revokedDir := s.create(victor)
	leaf, _, _ := revokedDir.Prepare()
	must(s.state.authority.Revoker.Revoke(t.Context(), document.Revocation{
		Predicate: document.Predicate{Serial: fmt.Sprintf("%x", leaf.SerialNumber.Bytes())}, Time: time.Now(),
	}))
	must(chanceryv1.NewAdminClient(s.socket()).StartRotation(t.Context(),
		&chanceryv1.StartRotationRequest{Kind: "root", ToDomain: "new.example"}))
	s.finishRotation(s.socket())

	if me, err := s.whoIs(idle); err != nil || me != "spiffe://new.example/admin/victor viewer" {
		t.Errorf("the viewer is %q: %v", me, err)
	}
	if leaf, _, _ := dir.Prepare(); leaf.CheckSignatureFrom(s.state.authority.Signing.InUse().Certificate()) != nil {
		t.Error("the viewer's directory was not updated")
	}
	if _, err := s.whoIs(unpinned); err == nil || !strings.Contains(err.Error(), "cannot trust the server") {
		t.Errorf("without the pin: %v", err)
	}
	if _, err := s.whoIs(revoked); err == nil || !strings.Contains(err.Error(), "is revoked") {
		t.Errorf("with a revoked certificate: %v", err)
	}
}

func TestOnlyAnUnrecordedAdminHoldsARotation(t *testing.T) {
	t.Parallel()
	for domain, to := range map[string]string{"cluster.local": "", "new.example": "new.example"} {
		t.Run(domain, func(t *testing.T) {
			t.Parallel()
			s := startRemote(t, "rotation: {readers: 1s}\n")
			admin := chanceryv1.NewAdminClient(s.socket())
			absent, dir := s.create(alice)
			must(admin.StartRotation(t.Context(), &chanceryv1.StartRotationRequest{Kind: "root", ToDomain: to}))
			s.finishRotation(s.socket())
			id := "spiffe://" + domain + "/admin/alice"
			if me, err := s.whoIs(absent); err != nil || me != id+" admin" {
				t.Fatalf("the admin is %q: %v", me, err)
			}
			if leaf, _, _ := dir.Prepare(); leaf.CheckSignatureFrom(s.state.authority.Signing.InUse().Certificate()) != nil {
				t.Error("the admin's directory was not updated")
			}

			s.create(id)
			s.issueOver(s.dial(s.valid(id)))
			must(admin.StartRotation(t.Context(), &chanceryv1.StartRotationRequest{Kind: "root"}))
			s.await("the rotation waits for the unrecorded certificate alone", func() bool {
				all, _ := s.distributor.Consumers().Lagging.Laggards(time.Now(), 10)
				return len(all) == 1 && strings.Contains(all[0].Name, "admin-cert directory")
			})
		})
	}
}

func TestOnlyRecordedKeysOutlastACompromise(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "")
	ctx, dir := s.create(alice)
	first, _, _ := dir.Prepare()
	own := must(client.Dial(ctx, s.address()))
	defer own.Close()
	colleague := s.issueOver(own)

	// A holder of the issuer's key can forge certificates with Alice's identity, even for her public key, and has admin
	// access until the issuer is tainted.
	signed := s.valid(alice)
	derived := s.issueOver(s.dial(signed))
	issuer := must(s.state.authority.Signing.Issuers()).First
	copied := &tls.Certificate{PrivateKey: colleague.PrivateKey, Certificate: [][]byte{
		must(x509.CreateCertificate(rand.Reader, &x509.Certificate{URIs: first.URIs, NotAfter: first.NotAfter},
			issuer.Certificate(), must(x509.ParseCertificate(colleague.Certificate[0])).PublicKey, issuer.Key)),
		issuer.Certificate().Raw,
	}}
	for _, cert := range []*tls.Certificate{signed, derived, copied} {
		s.wantCaller(s.dial(cert), alice+" admin")
	}

	admin := chanceryv1.NewAdminClient(own)
	must(admin.StartRotation(ctx, &chanceryv1.StartRotationRequest{Kind: "root", Reason: "compromised"}))
	check := func(reason, actor string) {
		t.Helper()
		s.wantCaller(own, alice+" admin")
		s.wantCaller(s.dial(colleague), alice+" admin")
		for _, cert := range []*tls.Certificate{signed, derived, copied} {
			s.wantRefused(s.dial(cert), reason, actor)
		}
	}
	check(remote.ReasonTainted, alice) // the derived certificate blocks the next phase
	s.await("the successor exists", func() bool {
		return s.state.authority.Document().Rotating(s.state.settings.Storage.domain).ToIssuer != ""
	})
	must(admin.ChangeRotation(ctx, &chanceryv1.ChangeRotationRequest{Change: "retire", Because: "a test"}))
	s.await("the server and the directory have the new issuer", func() bool {
		s.wantCaller(own, alice+" admin")
		leaf, _, _ := dir.Prepare()
		return leaf.CheckSignatureFrom(issuer.Certificate()) != nil &&
			s.state.own().Leaf().CheckSignatureFrom(issuer.Certificate()) != nil
	})
	check(remote.ReasonUntrusted, "")
	leaf, _, _ := dir.Prepare()
	if recorded, _ := s.state.authority.Document().Of(s.state.settings.Storage.domain).AdminCertificates.Find(s.state.authority.Document().Of(s.state.settings.Storage.domain).Revocations, leaf); !recorded ||
		!leaf.NotAfter.Equal(first.NotAfter) {
		t.Errorf("the new certificate is recorded: %t, and expires at %s, not %s",
			recorded, leaf.NotAfter, first.NotAfter)
	}
}
