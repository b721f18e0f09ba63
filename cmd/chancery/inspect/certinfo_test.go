package inspect

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// inspectCFSSL runs `inspect -o cfssl` on the concatenated inputs.
func inspectCFSSL(inputs ...[]byte) (stdout, stderr string, err error) {
	var out, warnings bytes.Buffer
	cmd := Command()
	cmd.SilenceUsage = true
	cmd.SilenceErrors = true
	cmd.SetArgs([]string{"-o", "cfssl", "-"})
	cmd.SetIn(bytes.NewReader(slices.Concat(inputs...)))
	cmd.SetOut(&out)
	cmd.SetErr(&warnings)
	err = cmd.Execute()
	return out.String(), warnings.String(), err
}

func TestCertinfo(t *testing.T) {
	cert := certificate(t, &x509.Certificate{
		Subject: pkix.Name{CommonName: "web"}, SubjectKeyId: []byte{0xab, 0x01},
		DNSNames: []string{"web.example"}, IPAddresses: []net.IP{net.IPv4(10, 0, 0, 1)},
	})
	der, err := x509.CreateCertificateRequest(rand.Reader,
		&x509.CertificateRequest{DNSNames: []string{"csr.example"}}, newKey(t))
	if err != nil {
		t.Fatal(err)
	}
	csr := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte("secret")}) // c2VjcmV0

	stdout, stderr, err := inspectCFSSL(cert, key, csr)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(stderr, `skipping block 2 ("PRIVATE KEY")`) || strings.Contains(stdout+stderr, "c2VjcmV0") {
		t.Errorf("the key must be skipped with a warning:\n%s%s", stdout, stderr)
	}
	dec := json.NewDecoder(strings.NewReader(stdout))
	for _, want := range []map[string]any{
		{
			"subject": map[string]any{"common_name": "web", "names": []any{"web"}}, "serial_number": "2748",
			"sans": []any{"web.example", "10.0.0.1"}, "sigalg": "ECDSAWithSHA256", "subject_key_id": "AB:01",
			"pem": string(cert),
		},
		{"DNSNames": []any{"csr.example"}},
	} {
		var got map[string]any
		if err := dec.Decode(&got); err != nil {
			t.Fatalf("%v in:\n%s", err, stdout)
		}
		for name, value := range want {
			if !reflect.DeepEqual(got[name], value) {
				t.Errorf("%s is %v; want %v", name, got[name], value)
			}
		}
	}
	if dec.More() {
		t.Errorf("more than two objects in:\n%s", stdout)
	}

	broken := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("broken")})
	for want, inputs := range map[string][][]byte{
		"no certificate or CSR found": {key},
		"block 2: x509":               {cert, broken},
	} {
		stdout, _, err := inspectCFSSL(inputs...)
		if err == nil || !strings.Contains(err.Error(), want) || stdout != "" {
			t.Errorf("got %q, %v; want no output and %q", stdout, err, want)
		}
	}
}
