package proof

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/machine/tpm"
	"github.com/chancery-project/chancery/test/attest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func openDevice(t *testing.T, socket string) *tpm.Device {
	d := pkitest.Must(tpm.Open(socket))
	t.Cleanup(func() { d.Close() })
	return d
}

func newSealer(t *testing.T) *keys.Sealer {
	return pkitest.Must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
}

func TestTPMProofIsBoundAndFresh(t *testing.T) {
	d := openDevice(t, attest.TPM(t))
	other := openDevice(t, attest.TPM(t))
	sealer := newSealer(t)
	config := TPMConfig{Name: "{label}", KeysFile: tokentest.File(t, []byte(
		"\ufeff# rack 1\r\n\r\n"+strings.ToUpper(d.Key.Hash())+"\tdb-1 # spare\r\n"+other.Key.Hash()+" db-2"))}
	// two replicas
	first := pkitest.Must(NewTPM(config))
	second := pkitest.Must(NewTPM(config))
	e := Endorsement{Key: d.Key.DER}
	b := Binding{[]byte("CA"), []byte("machine")}
	at := time.Now()
	challenge := pkitest.Must(first.Challenge(e, b, sealer, at))

	otherKey := Binding{b.BundleKey, []byte("thief")}
	otherCA := Binding{[]byte("other CA"), b.MachineKey}
	for _, relayed := range []Binding{otherKey, otherCA} {
		if _, err := Activate(d, challenge, relayed, at); err == nil {
			t.Errorf("the TPM answered for %s", relayed)
		}
	}
	if _, err := Activate(other, challenge, b, at); err == nil {
		t.Error("another TPM answered")
	}
	secret := pkitest.Must(Activate(d, challenge, b, at)) // the failures have leaked no handles
	got, err := second.Verify(e, b, sealer, secret, at, at.Add(time.Minute))
	if err != nil || got.Name != "db-1" || got.Subject != "tpm:"+d.Key.Hash() {
		t.Fatalf("got %+v, %v", got, err)
	}
	refused := func(_ Result, err error) {
		t.Helper()
		tokentest.WantDenial(t, err, codes.Unauthenticated, ReasonPossession)
	}
	refused(second.Verify(e, otherKey, sealer, secret, at, at))
	refused(second.Verify(e, otherCA, sealer, secret, at, at))
	refused(second.Verify(Endorsement{Key: other.Key.DER}, b, sealer, secret, at, at))
	refused(second.Verify(e, b, newSealer(t), secret, at, at))
	refused(second.Verify(e, b, sealer, nil, at, at))
	refused(second.Verify(e, b, sealer, secret, at, at.Add(possessionWindow)))
	refused(second.Verify(e, b, sealer, secret, at, got.Expires))
	refused(second.Verify(e, b, sealer, secret, at.Add(time.Hour), at.Add(time.Hour)))

	if err := os.WriteFile(config.KeysFile, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = second.Verify(e, b, sealer, secret, at, at)
	tokentest.WantDenial(t, err, codes.Unauthenticated, ReasonEndorsement)
	if stored, err := d.Certificate(); stored != nil || err != nil {
		t.Errorf("a TPM without a certificate gave %x, %v", stored, err)
	}
}

func TestEndorsementCertificates(t *testing.T) {
	socket := attest.TPM(t)
	root := pkitest.New(t, "manufacturer", nil)
	plant := pkitest.New(t, "plant", root)
	attest.Provision(t, socket, plant)
	d := openDevice(t, socket)
	sealer := newSealer(t)
	method := pkitest.Must(NewTPM(TPMConfig{
		Roots: tokentest.File(t, []byte(pkitest.PEM(root))), Claims: map[string]Patterns{"issuer.cn": {"plant"}},
	}))
	stored := pkitest.Must(d.Certificate())
	key := pkitest.Must(x509.ParsePKIXPublicKey(d.Key.DER))
	check := func(reason string, key []byte, now time.Time, chain ...[]byte) {
		t.Helper()
		code := codes.Unauthenticated
		if reason == "" {
			code = codes.OK
		}
		_, err := method.Challenge(Endorsement{key, chain}, Binding{}, sealer, now)
		tokentest.WantDenial(t, err, code, reason)
	}
	now := time.Now()
	check("", d.Key.DER, now, stored, plant.Cert.Raw)
	check(ReasonCertificate, d.Key.DER, now, stored)
	check(ReasonCertificateExpired, d.Key.DER, now.Add(48*time.Hour), stored, plant.Cert.Raw)
	check(ReasonEndorsement, d.Key.DER, now)
	check(ReasonClaim, d.Key.DER, now, attest.EndorsementCertificate(root, key))
	check(ReasonCertificate, d.Key.DER, now, attest.EndorsementCertificate(pkitest.New(t, "plant", nil), key))
	check(ReasonCertificate, attest.Region(t).Cert.RawSubjectPublicKeyInfo, now, stored, plant.Cert.Raw)
	check(ReasonEndorsement, root.Cert.RawSubjectPublicKeyInfo, now, stored, plant.Cert.Raw)
	check(ReasonEndorsement, []byte("junk"), now, stored, plant.Cert.Raw)
}

func TestInvalidKeyLists(t *testing.T) {
	hash := strings.Repeat("a", 64)
	for list, want := range map[string]string{
		"\nabc": "line 2: expected", hash + " a b": "line 1: expected",
		hash + " a\n" + hash: "line 2: the key is already",
	} {
		if _, err := parseKeyList([]byte(list)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v; want %s", list, err, want)
		}
	}
}

func TestAFileIsNotATPM(t *testing.T) {
	path := tokentest.File(t, []byte("data"))
	if _, err := tpm.Open(path); err == nil || string(pkitest.Must(os.ReadFile(path))) != "data" {
		t.Errorf("got %v, or the file has changed", err)
	}
}
