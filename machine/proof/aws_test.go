package proof

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/attest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func newAWS(t testing.TB, region *pkitest.CA) *AWS {
	return pkitest.Must(NewAWS(AWSConfig{
		Certificates: tokentest.File(t, []byte(pkitest.PEM(attest.Region(t), region))), ID: "/aws/{accountId}",
		Accounts: Patterns{attest.Account}, Regions: Patterns{"eu-west-1"},
		Claims: map[string]Patterns{"imageId": {"ami-1"}},
	}))
}

func TestInstanceIdentity(t *testing.T) {
	region := attest.Region(t)
	a := newAWS(t, region)
	valid := attest.Instance(region, nil)
	attest.Metadata(t, valid)
	got, err := a.Verify(pkitest.Must(InstanceIdentity(t.Context())), time.Now())
	if err != nil || got.Name != "i-0123456789abcdef0" || got.Path != "/aws/111122223333" ||
		got.Subject != "111122223333:eu-west-1:i-0123456789abcdef0" {
		t.Fatalf("got %+v, %v", got, err)
	}
	with := func(field string, value any) []byte { return attest.Instance(region, map[string]any{field: value}) }
	impostor := pkitest.New(t, "test region", nil, func(s *pkitest.Spec) { s.SerialNumber = region.Cert.SerialNumber })
	for name, c := range map[string]struct {
		signed []byte
		reason string
	}{
		"another account":     {with("accountId", "999999999999"), ReasonClaim},
		"another region":      {with("region", "us-east-1"), ReasonClaim},
		"another image":       {with("imageId", "ami-2"), ReasonClaim},
		"started long ago":    {with("pendingTime", time.Now().Add(-61*time.Minute)), ReasonInstanceAge},
		"starts later":        {with("pendingTime", time.Now().Add(time.Hour)), ReasonInstanceAge},
		"no start":            {with("pendingTime", nil), ReasonInstance},
		"its own certificate": {attest.Instance(impostor, nil), ReasonInstance},
		"edited":              {bytes.Replace(valid, []byte("i-0123"), []byte("i-9123"), 1), ReasonInstance},
		"oversized":           {with("padding", strings.Repeat("x", maxInstanceIdentity)), ReasonInstance},
		"deeply nested":       {bytes.Repeat([]byte{0x30, 0x80}, maxInstanceIdentity/2), ReasonInstance},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := a.Verify(c.signed, time.Now())
			tokentest.WantDenial(t, err, codes.Unauthenticated, c.reason)
		})
	}
}

// AWS sends BER with indefinite lengths and without certificates, as OpenSSL does when it streams.
func TestInstanceIdentityInBER(t *testing.T) {
	testenv.Program(t, "openssl")
	region := attest.Region(t)
	cmd := exec.Command("openssl", "smime", "-sign", "-stream", "-binary", "-nodetach", "-nocerts", "-md", "sha256",
		"-outform", "DER", "-signer", tokentest.File(t, []byte(pkitest.PEM(region)+pkitest.KeyPEM(region.Key))))
	cmd.Stdin = strings.NewReader(`{"accountId": "111122223333", "region": "eu-west-1", "instanceId": "i-1", ` +
		`"imageId": "ami-1", "pendingTime": "` + time.Now().Format(time.RFC3339) + `"}`)
	signed := pkitest.Must(cmd.Output())
	a := newAWS(t, region)
	if got, err := a.Verify(signed, time.Now()); err != nil || got.Name != "i-1" || signed[1] != 0x80 {
		t.Fatalf("got %+v, %v", got, err)
	}
	for n := range len(signed) - 8 {
		_, err := a.Verify(signed[:n], time.Now())
		tokentest.WantDenial(t, err, codes.Unauthenticated, ReasonInstance)
	}
}

func TestWeakAWSCertificateIsNamed(t *testing.T) {
	key := pkitest.Must(rsa.GenerateKey(rand.Reader, 1024))
	weak := pkitest.New(t, "weak", nil, func(s *pkitest.Spec) { s.Key = key })
	if err := newAWS(t, weak).CheckFiles(); err == nil || !strings.Contains(err.Error(), "number 2 of") {
		t.Errorf("got %v", err)
	}
}

func TestMetadataServiceFailures(t *testing.T) {
	for want, handler := range map[string]http.HandlerFunc{
		"status 403": func(w http.ResponseWriter, r *http.Request) { // there is no fallback to IMDSv1
			if r.Method == http.MethodPut {
				w.WriteHeader(http.StatusForbidden)
			}
		},
		"status 307": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
		},
		"is larger than": func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 1<<20)) },
		"not base64":     func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("<html>")) },
	} {
		server := httptest.NewServer(handler)
		t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", server.URL+"/")
		if _, err := InstanceIdentity(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v; want %s", err, want)
		}
		server.Close()
	}
}

func FuzzInstanceIdentity(f *testing.F) {
	region := attest.Region(f)
	a := newAWS(f, region)
	f.Add(attest.Instance(region, nil))
	f.Add([]byte{0x30, 0x80, 0x1f, 0x84})
	f.Fuzz(func(t *testing.T, signed []byte) {
		if got, err := a.Verify(signed, time.Now()); err == nil && got.Name != "i-0123456789abcdef0" {
			t.Errorf("accepted %+v", got)
		}
	})
}
