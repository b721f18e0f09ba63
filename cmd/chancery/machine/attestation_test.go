package machine

import (
	"crypto/ed25519"
	"crypto/tls"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/proof"
	"github.com/chancery-project/chancery/machine/tpm"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/attest"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestFirstEnrollmentOfAnInstanceWins(t *testing.T) {
	region := attest.Region(t)
	attest.Metadata(t, attest.Instance(region, nil))
	aws := fmt.Sprintf("certificates: %q, accounts: [%q]", tokentest.File(t, []byte(pkitest.PEM(region))), attest.Account)
	s := start(t, "machines: {methods: [{name: ec2, aws: {"+aws+"}}, {name: other, aws: {"+aws+
		", name: 'x-{instanceId}'}}]}\n")
	ec2 := s.method("ec2") + "--aws"
	other := s.method("other") + "--aws"
	dir := t.TempDir()

	// The same key may repeat the call, as after a lost response.
	pending := filepath.Join(dir, "machine-key.pending")
	seed := make([]byte, 32)
	check(t, os.WriteFile(pending, seed, 0o600))
	first := pkitest.Must(joinIn(t, dir, ec2))
	check(t, os.WriteFile(pending, seed, 0o600))
	if again, err := joinIn(t, dir, ec2+" --force"); err != nil || again.UID() != first.UID() {
		t.Fatalf("the retry failed or enrolled again: %v", err)
	}
	s.refusesJoin(proof.ReasonInstanceEnrolled, ec2)
	s.refusesJoin(proof.ReasonInstanceEnrolled, other)
	if got := s.mustSVID(first).ID.String(); got != "spiffe://example.org/machine/i-0123456789abcdef0" {
		t.Errorf("got %s", got)
	}

	s.run("machine evict " + first.Name)
	s.refusesJoin(csr.ReasonMachineEvicted, ec2)
	s.refusesJoin(csr.ReasonMachineEvicted, other)
	s.run("machine allow " + first.Name)
	s.mustSVID(mustJoin(t, ec2))

	attest.Metadata(t, attest.Instance(region, map[string]any{"instanceId": "i-2", "accountId": "999999999999"}))
	s.refusesJoin(proof.ReasonClaim, ec2)
	attest.Metadata(t, attest.Instance(region, map[string]any{"instanceId": "i-2", "pendingTime": time.Unix(1, 0)}))
	s.refusesJoin(proof.ReasonInstanceAge, ec2)
	attest.Metadata(t, attest.Instance(attest.Region(t), map[string]any{"instanceId": "i-2"}))
	s.refusesJoin(proof.ReasonInstance, ec2)
	if got := s.machines(); len(got) != 1 {
		t.Errorf("a refusal enrolled a machine: %+v", got)
	}
}

func TestTPMEnrollment(t *testing.T) {
	t.Parallel()
	certified := attest.TPM(t)
	bare := attest.TPM(t)
	manufacturer := pkitest.New(t, "manufacturer", nil)
	attest.Provision(t, certified, manufacturer)
	hash := pkitest.Must(execute(t.Context(), "machine ek-hash --tpm-device "+bare))
	s := start(t, fmt.Sprintf(`machines:
  methods:
  - {name: listed, tpm: {keysFile: %q, name: "{label}"}}
  - {name: vendor, tpm: {roots: %q, claims: {serial: 2a}}}
`, tokentest.File(t, []byte(hash+" db-1\n")), tokentest.File(t, []byte(pkitest.PEM(manufacturer)))))
	listed := s.method("listed") + "--tpm --tpm-device "
	vendor := s.method("vendor") + "--tpm --tpm-device "

	if got := s.mustSVID(mustJoin(t, listed+bare)).ID.String(); got != "spiffe://example.org/machine/db-1" {
		t.Errorf("got %s", got)
	}
	s.refusesJoin(proof.ReasonEndorsement, listed+certified)
	s.refusesJoin(proof.ReasonEndorsement, vendor+bare)
	s.refusesJoin(csr.ReasonEnrollMethod, s.method("listed")+"--oidc-token-file "+tokentest.File(t, []byte("a.b.c")))
	s.refusesJoin(proof.ReasonCertificate,
		vendor+certified+" --tpm-certificate "+tokentest.File(t, []byte(pkitest.PEM(manufacturer))))

	first := mustJoin(t, vendor+certified)
	reinstalled := mustJoin(t, vendor+certified)
	s.mustSVID(reinstalled)
	s.refusesSVID(csr.ReasonMachineUnknown, first)
	s.run("machine evict " + first.Name)
	s.refusesJoin(csr.ReasonMachineEvicted, vendor+certified)
	if got := s.machines(); len(got) != 1 {
		t.Errorf("a refusal enrolled a machine: %+v", got)
	}
}

func TestAnotherReplicaAcceptsTheAnswerOfATPM(t *testing.T) {
	t.Parallel()
	device := pkitest.Must(tpm.Open(attest.TPM(t)))
	pg := pgtest.New(t)
	defer device.Close()
	state := fmt.Sprintf("machines: {methods: [{name: metal, tpm: {keysFile: %q}}]}\n"+
		"state: {postgres: {url: %q}, sealingKey: %s, replica: ", tokentest.File(t, []byte(device.Key.Hash())),
		pg.URL(pg.Database(t), pgtest.Admin), filepath.Join(t.TempDir(), "state.key"))
	a := configure(t, state+"a}\n")
	b := configure(t, state+"b}\n")
	check(t, server.Init(t.Context(), a.settings, io.Discard))
	connect := func(s *testServer) *grpc.ClientConn {
		conn := pkitest.Must(grpc.NewClient(s.serve().addr,
			grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}))))
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	first := connect(a)
	second := adminv1.NewEnrollmentClient(connect(b))
	wait.Until(t, "b knows the format of a", func() bool { _, err := b.try("join-token create"); return err == nil })
	request := func(p *adminv1.TPMProof) *adminv1.EnrollRequest {
		public, key, _ := ed25519.GenerateKey(nil)
		return &adminv1.EnrollRequest{
			Method: "metal", Tpm: p, Key: public, Signature: ed25519.Sign(key, join.RequestText("metal", nil)),
		}
	}
	q := request(&adminv1.TPMProof{EndorsementKey: device.Key.DER})
	c := pkitest.Must(adminv1.NewEnrollmentClient(first).Enroll(t.Context(), q)).GetChallenge()
	bundle := pkitest.Must(chanceryv1.NewIssuanceClient(first).GetBundle(t.Context(), new(chanceryv1.GetBundleRequest)))
	q.Tpm.Time = c.GetTime()
	q.Tpm.Secret = pkitest.Must(proof.Activate(device,
		tpm.Challenge{CredentialBlob: c.GetCredentialBlob(), EncryptedSeed: c.GetEncryptedSeed()},
		proof.Binding{BundleKey: bundle.GetKey(), MachineKey: q.Key}, c.GetTime().AsTime()))

	_, err := second.Enroll(t.Context(), request(q.Tpm))
	if err == nil || !strings.Contains(err.Error(), proof.ReasonPossession) || len(b.machines()) != 0 {
		t.Fatalf("another key got %v", err)
	}
	if resp, err := second.Enroll(t.Context(), q); err != nil || resp.GetMachine().GetMethod() != "metal" {
		t.Errorf("got %v, %v", resp, err)
	}
}
