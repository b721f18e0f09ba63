package join

import (
	"crypto/ed25519"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func printedToken(servers ...string) string {
	return pkitest.Must(EncodeJoinToken(&adminv1.JoinTokenContent{
		Servers: servers, TrustDomain: "example.org", Pin: make([]byte, pinSize), Secret: []byte("secret"),
	}))
}

func TestTruncatedJoinTokenIsRejected(t *testing.T) {
	token := printedToken("ca.example.org:8443")
	for n := range len(token) + 1 {
		if _, err := ParseJoinToken(token[:n]); (err == nil) != (n == len(token)) {
			t.Errorf("%d of %d bytes: %v", n, len(token), err)
		}
	}
}

func FuzzParseTokens(f *testing.F) {
	f.Add(printedToken("ca.example.org:8443"))
	f.Add(pkitest.Must(SignToken(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), Claims{}, time.Now())))
	f.Fuzz(func(t *testing.T, s string) {
		if got, err := ParseJoinToken(s); err == nil && len(got.GetPin()) != pinSize {
			t.Error("accepted a join token without a pin")
		}
		if got, err := ParseToken(s); err == nil && got.Verify(nil) == nil {
			t.Error("verified a token without a key")
		}
	})
}

func TestMachineTokenStaysValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		public, key, _ := ed25519.GenerateKey(nil)
		m := &Machine{key: key, claims: Claims{Name: "vm"}}
		first := pkitest.Must(ParseToken(pkitest.Must(m.Token(t.Context()))))
		time.Sleep(365 * 24 * time.Hour)
		second := pkitest.Must(ParseToken(pkitest.Must(m.Token(t.Context()))))
		if first.CheckTime(time.Now()) == nil {
			t.Error("the first token has not expired")
		}
		if err := errors.Join(second.CheckTime(time.Now()), second.Verify(public)); err != nil {
			t.Error(err)
		}
	})
}

func TestDamagedStateIsNotOverwritten(t *testing.T) {
	dir := t.TempDir()
	if _, err := Load(dir); !errors.Is(err, ErrNotEnrolled) {
		t.Errorf("empty directory: %v", err)
	}
	if err := os.WriteFile(filepath.Join(dir, machineFile), []byte(`{"format": 1}`), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := Join(t.Context(), Options{StateDir: dir, Token: printedToken("127.0.0.1:1")})
	if err == nil || errors.Is(err, ErrNotEnrolled) || !strings.Contains(err.Error(), "--force") {
		t.Errorf("got %v", err)
	}
}
